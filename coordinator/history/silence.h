// Tells a worker's measured silence from a lower bound, for everything that
// shows a status. The journal stores no times, so a coordinator reports its
// whole uptime as the silence of a worker that it has never heard from.
#ifndef COORDINATOR_HISTORY_SILENCE_H_
#define COORDINATOR_HISTORY_SILENCE_H_

#include "absl/time/time.h"

namespace diloco {

// `since_heard` and `uptime` must come from the same status.
inline bool HeardSinceStart(absl::Duration since_heard, absl::Duration uptime) {
  return since_heard != uptime;
}

}  // namespace diloco

#endif  // COORDINATOR_HISTORY_SILENCE_H_
