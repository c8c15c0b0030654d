// The limits that both ends of a call rely on (proto/README.md).
#ifndef COMMON_WIRE_LIMITS_H_
#define COMMON_WIRE_LIMITS_H_

#include <cstdint>

#include "absl/time/time.h"

namespace diloco {

// The deadline of a unary call starts once there is a connection.
inline constexpr absl::Duration kControlDeadline = absl::Seconds(10);
// A server holds a long poll for no longer than this.
inline constexpr absl::Duration kMaxLongPoll = absl::Seconds(45);
// With its other fields, a chunk of this size stays below gRPC's receive limit
// of 4 MiB, which is kept as a guard.
inline constexpr uint64_t kMaxChunkBytes = 1 << 20;

}  // namespace diloco

#endif  // COMMON_WIRE_LIMITS_H_
