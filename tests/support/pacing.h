// What tests ask of a line's pacing.
#ifndef TESTS_SUPPORT_PACING_H_
#define TESTS_SUPPORT_PACING_H_

#include "common/transfer/line.h"

namespace diloco {

// Takes `bytes` from `line`, and returns the pause for them without waiting.
inline absl::Duration PauseFor(Line& line, uint64_t bytes) {
  absl::Duration total;
  const auto add = [&total](absl::Duration pause) {
    total += pause;
    return absl::OkStatus();
  };
  line.Pace(bytes, add).IgnoreError();
  return total;
}

}  // namespace diloco

#endif  // TESTS_SUPPORT_PACING_H_
