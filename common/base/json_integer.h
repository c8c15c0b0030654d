// Reads an integer from JSON with a check of its range. nlohmann's own
// conversion wraps -1 around, and is undefined for a number such as 1e300.
#ifndef COMMON_BASE_JSON_INTEGER_H_
#define COMMON_BASE_JSON_INTEGER_H_

#include <cstdint>
#include <nlohmann/json.hpp>
#include <utility>

namespace diloco {

// Throws nlohmann::json::exception unless `value` is an integer that fits T.
template <typename T = uint64_t>
T IntegerOf(const nlohmann::json& value) {
  if (value.is_number_unsigned() ? std::in_range<T>(value.get<uint64_t>())
                                 : value.is_number_integer() &&
                                       std::in_range<T>(value.get<int64_t>())) {
    return value.get<T>();
  }
  constexpr int kNumberOverflow = 406;  // nlohmann's id of the error.
  throw nlohmann::json::out_of_range::create(
      kNumberOverflow, "a value is not an integer, or is out of range", &value);
}

}  // namespace diloco

#endif  // COMMON_BASE_JSON_INTEGER_H_
