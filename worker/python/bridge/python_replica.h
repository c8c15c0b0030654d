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
#include "common/tensor/layout.h"
#include "worker/python/bridge/client_link.h"
#include "worker/sync/replica.h"

namespace diloco {

// Holds the state that outlives a replica, since the agent replaces the replica
// after a rollback.
struct PythonClient {
  ClientLink link;
  int rank = 0;
  int ranks = 1;
  bool is_transformers =
      false;  // Python runs that trainer, and no user's loop.
  // Each tensor's PyTorch dtype, by name.
  std::map<std::string, std::string> dtypes = {};
  // The tensors that each rule of sync.flatten applies to.
  std::map<std::string, std::set<std::string>> hidden = {};
  std::string flatten = "off";  // The run's rule: off, by_name or by_role.
  // Whether updates are sent in fp16. Any thread may read the flag.
  std::atomic<bool> fp16_up = false;
  bool in_loop = true;  // False once the user's loop has ended.
  // Forwards the metrics and the validation loss in one of Python's replies.
  std::function<void(const nlohmann::json&)> forward_figures =
      [](const nlohmann::json&) {};
};

// Each rank of a site has one. All ranks make the same calls, with the same
// ranges, except that only rank 0 calls Step.
class PythonReplica : public Replica {
 public:
  // Both arguments must outlive this object.
  PythonReplica(PythonClient& client, const Layout& layout)
      : client_(client), layout_(layout) {}

  // The values of ReadParameters and WriteParameters are on rank 0.
  absl::Status ReadParameters(int64_t first, absl::Span<float> out) override;
  absl::Status WriteParameters(int64_t first,
                               absl::Span<const float> values) override;
  // Returns INTERNAL, with the value's position, if a value is not finite. The
  // ranks are still in step then.
  absl::Status ReadParts(const Division& range,
                         absl::Span<float> own) override {
    return ReadState(0, range, own);
  }
  absl::Status WriteParts(const Division& range,
                          absl::Span<const float> own) override {
    return WriteState(0, range, own);
  }
  // The index is that of a buffer in kStateNames. A user's loop has only the
  // first buffer.
  absl::Status ReadState(size_t buffer, const Division& range,
                         absl::Span<float> own);
  absl::Status WriteState(size_t buffer, const Division& range,
                          absl::Span<const float> own);
  absl::Status Blend(const Division& range, float keep,
                     absl::Span<const float> addend) override;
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
  // Describes a range of the layout that lies in one tensor.
  struct Slice {
    const TensorSpec* tensor;
    int64_t first;
    int64_t count;
  };
  using SlicesByRank = std::vector<std::vector<Slice>>;
  // A callback that gets a part of one of this rank's slices, and that part's
  // place in the window.
  using Copy = std::function<void(const Slice&, absl::Span<float> window)>;

  static absl::Status NotOurs() {
    return absl::UnimplementedError(
        "a Python worker keeps its own evaluation and optimiser state");
  }
  std::vector<Slice> SlicesOf(ElementRange range) const;
  SlicesByRank SlicesOf(const Division& range) const;
  // Sends `request` as often as it takes to pass each rank's slices through its
  // window. `fill` runs before each request and `drain` after it, if not null.
  absl::Status Transfer(nlohmann::json request, SlicesByRank slices,
                        const Copy& fill, const Copy& drain);
  absl::Status Send(nlohmann::json request, const Division& range,
                    absl::Span<const float> own);
  // Works like ReadParts. `place` returns the memory of a slice.
  absl::Status Read(size_t buffer, SlicesByRank slices,
                    const std::function<float*(const Slice&)>& place);
  absl::Status Overflow();
  // Makes the next step fail if a buffer's update overflows fp16 twice in a
  // row. Unlike a weight, a running variance can change by that much. The
  // coordinator would then reject every update, and the run would never end.
  void CheckRange(int64_t first, absl::Span<const float> delta);

  PythonClient& client_;
  const Layout& layout_;
  Mutex mu_;
  // The starts of the ranges that overflowed in the last update.
  std::set<int64_t> overflowed_ ABSL_GUARDED_BY(mu_);
  // An error here fails the next step, or on other ranks than 0 the next read.
  absl::Status overflow_ ABSL_GUARDED_BY(mu_);
  uint64_t steps_ = 0;
};

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_PYTHON_REPLICA_H_
