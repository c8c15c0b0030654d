// What a coordinator answers, with UNAVAILABLE, until its recovery is done. A
// worker that reads it keeps waiting, whatever its connect_timeout.
#ifndef COMMON_PROTOCOL_RECOVERING_H_
#define COMMON_PROTOCOL_RECOVERING_H_

namespace diloco {

inline constexpr char kRecovering[] = "the coordinator is recovering its run";

}  // namespace diloco

#endif  // COMMON_PROTOCOL_RECOVERING_H_
