// Derives a worker's default name from this machine's host name.
#ifndef COMMON_BASE_HOST_NAME_H_
#define COMMON_BASE_HOST_NAME_H_

#include <unistd.h>

#include <string>

#include "absl/strings/ascii.h"
#include "common/base/ids.h"

namespace diloco {

// Returns the host name in lower case and without its domain, or "worker" if
// that is not a valid name.
inline std::string ShortHostName() {
  char host[256] = {};
  gethostname(host, sizeof(host) - 1);
  std::string name = absl::AsciiStrToLower(host);
  name = name.substr(0, name.find('.'));
  return ValidateName("host", name).ok() ? name : "worker";
}

}  // namespace diloco

#endif  // COMMON_BASE_HOST_NAME_H_
