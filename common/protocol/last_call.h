// With a last call, the coordinator asks a worker to submit the steps that it
// has. The call is a lease whose update is full after one step, which workers
// of every release obey.
#ifndef COMMON_PROTOCOL_LAST_CALL_H_
#define COMMON_PROTOCOL_LAST_CALL_H_

#include <cstdint>

namespace diloco {

// The `window_steps` of a lease under a last call.
inline constexpr uint32_t kLastCallSteps = 1;

}  // namespace diloco

#endif  // COMMON_PROTOCOL_LAST_CALL_H_
