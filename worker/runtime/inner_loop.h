// The inner steps: data position, learning rate, timing and the step log.
#ifndef WORKER_RUNTIME_INNER_LOOP_H_
#define WORKER_RUNTIME_INNER_LOOP_H_

#include <memory>
#include <optional>

#include "worker/runtime/session.h"

namespace diloco {

class InnerSteps {
 public:
  explicit InnerSteps(AgentSession& session)
      : s_(session), last_log_(session.options.clock->Now()) {}

  absl::Status OpenData();
  BatchSource& data() const { return *data_; }
  bool HasData() const { return data_->Has(cursor_, BatchWindows()); }
  // Sequences drawn so far, and the same in tokens.
  uint64_t cursor() const { return cursor_; }
  uint64_t position() const {
    return cursor_ * s_.joined.settings.train.seq_len;
  }
  void Seek(uint64_t cursor) { cursor_ = cursor; }
  // Follows the data leases. Returns true if steps were made on data that has
  // gone to other workers; the caller must drop them.
  bool FollowData(const RunView& view);
  // Asks, with the next heartbeats, for the data of so many steps.
  void WantData(uint32_t steps);

  uint32_t ramp_left() const { return ramp_left_; }
  void set_ramp_left(uint32_t steps) { ramp_left_ = steps; }

  void RestartTiming() {
    timed_before_ = window_timed_;
    window_seconds_ = window_timed_ = 0;
  }
  absl::Status TrainStep(const RunView& view);
  // Measures the step time of a new worker with steps at learning rate 0.
  absl::Status TimeSteps();

 private:
  int64_t BatchWindows() const;

  AgentSession& s_;
  std::unique_ptr<BatchSource> data_;
  uint64_t cursor_ = 0;
  uint32_t ramp_left_ = 0;
  uint32_t skipped_in_a_row_ = 0;
  Instant last_log_;
  double window_seconds_ = 0;  // Of steps after the window's first.
  uint32_t window_timed_ = 0;
  uint32_t timed_before_ = 0;  // The window before had so many.
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_INNER_LOOP_H_
