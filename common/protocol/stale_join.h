// What a coordinator answers, with FAILED_PRECONDITION, to a repeated Join
// whose session has ended since. A worker that still waits makes a new attempt.
#ifndef COMMON_PROTOCOL_STALE_JOIN_H_
#define COMMON_PROTOCOL_STALE_JOIN_H_

namespace diloco {

inline constexpr char kStaleJoin[] = " was answered before and the worker has ";

}  // namespace diloco

#endif  // COMMON_PROTOCOL_STALE_JOIN_H_
