// Implements a Replica whose model, optimiser and data are in a Python process.
#ifndef WORKER_PYTHON_BRIDGE_PYTHON_REPLICA_H_
#define WORKER_PYTHON_BRIDGE_PYTHON_REPLICA_H_

#include <atomic>
#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "common/base/mutex.h"
#include "common/tensor/codec.h"
#include "common/tensor/layout.h"
#include "worker/python/bridge/client_link.h"
#include "worker/sync/replica.h"

namespace diloco {

// Holds the state that outlives a replica, since the agent replaces the replica
// after a rollback.
struct PythonClient {
  ClientLink link;
  // This maps each tensor's name to its PyTorch dtype.
  std::map<std::string, std::string> dtypes = {};
  // These are the tensors that each rule of sync.flatten applies to.
  std::map<std::string, std::set<std::string>> hidden = {};
  std::string flatten = "off";  // The run's rule: off, by_name or by_role.
  bool in_loop = true;          // False once the user's loop has ended.
  // This forwards the metrics and the validation loss in one of Python's
  // replies.
  std::function<void(const nlohmann::json&)> forward_figures =
      [](const nlohmann::json&) {};
};

class PythonReplica final : public Replica {
 public:
  // All arguments must outlive this object. `codec_up` refers to the run's
  // setting, which may change.
  PythonReplica(PythonClient& client, const Layout& layout,
                const Codec& codec_up)
      : client_(client), layout_(layout), codec_up_(codec_up) {}

  // Returns INTERNAL, with the value's position, if a value is not finite.
  absl::Status ReadParameters(int64_t first, absl::Span<float> out) override;
  absl::Status WriteParameters(int64_t first,
                               absl::Span<const float> values) override;
  void DiscountRounding(int64_t first, absl::Span<const float> anchor,
                        absl::Span<float> delta) override;
  bool IsHiddenMatrix(const TensorSpec& tensor) const override {
    return client_.hidden.at(client_.flatten).contains(tensor.decl.name);
  }
  absl::Status ReadFlattened(absl::Span<const HiddenMatrix> matrices) override;

  // Lets the user's loop make one step. Returns CANCELLED if the loop ends
  // instead.
  absl::StatusOr<StepResult> Step(const Batch& batch, double lr) override;

  // The user's loop owns evaluation and the optimiser's state, so the methods
  // that would access them return UNIMPLEMENTED.
  absl::StatusOr<LossSum> Evaluate(const Batch&) override { return NotOurs(); }
  absl::StatusOr<LossSum> EvaluateAt(absl::Span<const float>, uint64_t,
                                     const Batch&) override {
    return NotOurs();
  }
  std::vector<std::string> optimizer_buffers() const override { return {}; }
  absl::Status ReadOptimizer(size_t, int64_t, absl::Span<float>) override {
    return NotOurs();
  }
  absl::Status WriteOptimizer(size_t, int64_t,
                              absl::Span<const float>) override {
    return NotOurs();
  }
  uint64_t optimizer_steps() const override { return steps_; }
  void set_optimizer_steps(uint64_t steps) override { steps_ = steps; }

 private:
  // Describes the part of one tensor that lies in a range of the layout.
  struct Slice {
    const TensorSpec* tensor;
    int64_t at;  // The offset from the start of the range.
    int64_t count;
  };

  static absl::Status NotOurs() {
    return absl::UnimplementedError(
        "a Python worker keeps its own evaluation and optimiser state");
  }
  std::vector<Slice> SlicesOf(int64_t first, int64_t count) const;
  // Asks Python to copy a range to or from the start of the shared memory.
  absl::Status Transfer(const char* op, int64_t first, int64_t count);
  absl::Status Flatten(int64_t first, absl::Span<float> update);
  // Makes the next step fail if a buffer's update overflows fp16 twice in a
  // row. Unlike a weight, a running variance can change by that much. The
  // coordinator would then reject every update, and the run would never end.
  void CheckRange(int64_t first, absl::Span<const float> delta);

  PythonClient& client_;
  const Layout& layout_;
  const Codec& codec_up_;
  // It is refreshed by each ReadParameters.
  std::atomic<bool> fp16_up_ = false;
  Mutex mu_;
  // These are the starts of the ranges that overflowed in the last update.
  std::set<int64_t> overflowed_ ABSL_GUARDED_BY(mu_);
  // An error here fails the next step.
  absl::Status overflow_ ABSL_GUARDED_BY(mu_);
  uint64_t steps_ = 0;
};

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_PYTHON_REPLICA_H_
