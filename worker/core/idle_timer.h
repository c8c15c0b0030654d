// Measures how long a worker has had nothing to do. The agent uses it for
// `idle_timeout`.
#ifndef WORKER_CORE_IDLE_TIMER_H_
#define WORKER_CORE_IDLE_TIMER_H_

#include <cstdint>
#include <optional>

#include "absl/strings/string_view.h"
#include "absl/time/time.h"
#include "common/base/clock.h"
#include "common/protocol/run_view.h"

namespace diloco {

// Returns why the run needs an operator or another worker to continue. The text
// is empty if the view does not show that, as when it waits for a straggler.
absl::string_view WhyRunStandsStill(const RunView& view);

// Upkeep is any work but training, such as a download or an evaluation.
enum class WorkerTask : uint8_t { kNone, kUpkeep, kTraining };

class IdleTimer {
 public:
  explicit IdleTimer(absl::Duration timeout) : timeout_(timeout) {}

  // The timer starts again whenever the worker trains, and stands still during
  // upkeep. Any wait counts, except that for the rest of the worker's own
  // round, up to the round's deadline.
  void Observe(const RunView& view, WorkerTask task, Instant now);

  // Returns the time until the timeout, which is infinite unless the worker is
  // idle.
  absl::Duration TimeLeft(Instant now) const;

 private:
  const absl::Duration timeout_;
  std::optional<Instant> round_due_;  // The round's deadline when work ended.
  std::optional<Instant> idle_since_;
  absl::Duration idled_;  // The idle time before `idle_since_`.
};

}  // namespace diloco

#endif  // WORKER_CORE_IDLE_TIMER_H_
