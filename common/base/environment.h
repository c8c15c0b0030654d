// Reads environment variables.
#ifndef COMMON_BASE_ENVIRONMENT_H_
#define COMMON_BASE_ENVIRONMENT_H_

#include <cstdlib>
#include <string>

namespace diloco {

// Returns the variable's value, or "" if it is not set.
inline std::string Env(const std::string& name) {
  const char* value = std::getenv(name.c_str());
  return value == nullptr ? "" : value;
}

}  // namespace diloco

#endif  // COMMON_BASE_ENVIRONMENT_H_
