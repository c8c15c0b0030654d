// Reads and writes the little-endian integers of file formats.
#ifndef COMMON_BASE_LITTLE_ENDIAN_H_
#define COMMON_BASE_LITTLE_ENDIAN_H_

#include <bit>
#include <cstring>
#include <string>
#include <type_traits>

namespace diloco {

static_assert(std::endian::native == std::endian::little);

// The caller checks that sizeof(T) bytes are there. `at` needs no alignment.
template <typename T>
T LoadLe(const void* at) {
  T value;
  std::memcpy(&value, at, sizeof(value));
  return value;
}

// T is never deduced, so that each call states the width that it stores.
template <typename T>
void AppendLe(std::string* out, std::type_identity_t<T> value) {
  out->append(reinterpret_cast<const char*>(&value), sizeof(value));
}

}  // namespace diloco

#endif  // COMMON_BASE_LITTLE_ENDIAN_H_
