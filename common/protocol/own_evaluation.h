// A Python worker evaluates the global model on its own data, and reports the
// result without having been given a slice.
#ifndef COMMON_PROTOCOL_OWN_EVALUATION_H_
#define COMMON_PROTOCOL_OWN_EVALUATION_H_

#include <cstdint>
#include <limits>

namespace diloco {

// The slice number that marks such a report.
inline constexpr uint32_t kOwnSlice = std::numeric_limits<uint32_t>::max();

}  // namespace diloco

#endif  // COMMON_PROTOCOL_OWN_EVALUATION_H_
