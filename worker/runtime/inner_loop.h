// Runs the inner steps, and handles their data position, learning rate, timing
// and log.
#ifndef WORKER_RUNTIME_INNER_LOOP_H_
#define WORKER_RUNTIME_INNER_LOOP_H_

#include <memory>
#include <optional>
#include <set>
#include <string>

#include "common/data/draw_plan.h"
#include "worker/runtime/session.h"

namespace diloco {

class InnerSteps {
 public:
  explicit InnerSteps(AgentSession& session)
      : s_(session),
        last_log_(session.options.clock->Now()),
        next_news_(last_log_) {}

  absl::Status OpenData();
  BatchSource& data() const { return *data_; }
  bool HasData() const { return data_->Has(cursor_, BatchWindows()); }
  // The data drawn so far: cursor() in sequences, and position() in tokens.
  uint64_t cursor() const { return cursor_; }
  uint64_t position() const {
    return cursor_ * s_.joined.settings.train.seq_len;
  }
  void Seek(uint64_t cursor) { cursor_ = cursor; }
  // Applies the stages of the last join, once the data is prepared.
  absl::Status FollowStages();
  // Logs each cause of repeating data once.
  void WarnOfRepeats();
  // Applies the data leases of `view`. Returns true if steps were made on data
  // that has been reassigned to other workers; the caller must drop them.
  bool FollowData(const RunView& view);
  // Starts to make the shards of `view`, and reports each new one at once.
  absl::Status FollowText(const RunView& view);
  bool prepares_text() const { return prepares_text_; }
  // Makes the next heartbeats request enough data for `steps` steps.
  void WantData(uint32_t steps);

  uint32_t ramp_left() const { return ramp_left_; }
  void set_ramp_left(uint32_t steps) { ramp_left_ = steps; }

  void RestartTiming() {
    timed_before_ = window_timed_;
    window_seconds_ = window_timed_ = 0;
  }
  // If `meanwhile` is set, it gets the views that arrive while the trainer
  // computes (Link::SetListener), and may read the session's local state.
  absl::Status TrainStep(const RunView& view,
                         std::function<void(const RunView&)> meanwhile);
  // Measures the step time of a new worker with steps at learning rate 0.
  absl::Status TimeSteps();
  // Reports the time of the first step, if a last call has allowed no other.
  void EnsureTimed();

 private:
  int64_t BatchWindows() const;
  // Logs the first round's steps ever more rarely. Later steps go to the debug
  // level, unless the log would otherwise be silent for long.
  void LogStep(const RunView& view, const std::string& figures);

  AgentSession& s_;
  std::unique_ptr<BatchSource> data_;
  std::optional<DrawPlan> plan_;
  std::set<std::string> repeats_;  // The causes already logged.
  uint64_t cursor_ = 0;
  bool prepares_text_ = false;
  uint32_t ramp_left_ = 0;
  uint32_t skipped_in_a_row_ = 0;
  Instant last_log_;
  // The next step from this time on is logged at the info level, after a
  // silence of `silence_`.
  Instant next_news_;
  absl::Duration silence_ = absl::Seconds(4);
  // The total seconds and the number of the timed steps in this sync interval,
  // normally without its first step.
  double window_seconds_ = 0;
  uint32_t window_timed_ = 0;
  uint32_t timed_before_ = 0;  // Timed steps of the previous interval.
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_INNER_LOOP_H_
