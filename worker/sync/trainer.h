// A Trainer is what the worker's loop drives: a Replica together with its
// Anchors. Tests give it a fake Replica. It uses no LibTorch.
#ifndef WORKER_SYNC_TRAINER_H_
#define WORKER_SYNC_TRAINER_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <utility>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "worker/sync/anchors.h"

namespace diloco {

inline constexpr char kLocalBuffer[] = "local";
// The buffers of the training state, as checkpoints name them.
inline constexpr const char* kStateNames[] = {kLocalBuffer, "exp_avg",
                                              "exp_avg_sq"};
inline constexpr size_t kStateBuffers = std::size(kStateNames);

inline bool IsOptimizerBuffer(absl::string_view name) {
  return name != kAnchorBuffer && name != kLocalBuffer &&
         !IsFragmentBuffer(name);
}

// As the first base of a Trainer, these outlive its Anchors.
struct TrainerParts {
  const Layout own_layout;
  const std::shared_ptr<Replica> replica;
};

// It is used from one thread, always the same one, because LibTorch's memory
// grows when steps run on fresh threads.
class Trainer : public TrainerParts, public Anchors {
 public:
  // It runs on rank 0 of `ranks`.
  Trainer(Layout layout, std::shared_ptr<Replica> model, int ranks = 1)
      : TrainerParts{std::move(layout), std::move(model)},
        Anchors(own_layout, replica.get(), 0, ranks) {}

  virtual absl::StatusOr<StepResult> Step(const Batch& batch, double lr) {
    return replica->Step(batch, lr);
  }
  absl::StatusOr<LossSum> Evaluate(const Batch& batch) {
    return replica->Evaluate(batch);
  }
  // Returns the loss of the anchors. Training continues as it would have.
  absl::StatusOr<LossSum> EvaluateAnchor(const Batch& batch) {
    return replica->EvaluateAt(values(), revision(), batch);
  }

  // A bit-exact continuation needs these named buffers ("local", "anchor", the
  // optimiser's and any residuals) and the optimiser's step count. The values
  // are read when the sink asks for them, at the latest before the next step.
  // An island exports no anchors or residuals, since each rank saves AllHeld.
  using StateSink =
      std::function<absl::Status(absl::string_view name, const Values&)>;
  virtual absl::Status ExportState(const StateSink& sink);
  virtual absl::Status ImportState(absl::string_view name,
                                   const Values& values);
  uint64_t optimizer_steps() const { return replica->optimizer_steps(); }
  void set_optimizer_steps(uint64_t n) { replica->set_optimizer_steps(n); }
};

}  // namespace diloco

#endif  // WORKER_SYNC_TRAINER_H_
