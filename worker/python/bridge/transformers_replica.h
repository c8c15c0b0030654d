// Implements the replica of the trainer `transformers`. The Python process has
// the model and the optimiser, and computes what this class asks of it. The
// data, the rate, validation and checkpoints stay with the agent.
#ifndef WORKER_PYTHON_BRIDGE_TRANSFORMERS_REPLICA_H_
#define WORKER_PYTHON_BRIDGE_TRANSFORMERS_REPLICA_H_

#include <functional>
#include <string>
#include <utility>
#include <vector>

#include "worker/python/bridge/leading_replica.h"
#include "worker/sync/trainer.h"

namespace diloco {

class TransformersReplica final : public LeadingReplica {
 public:
  // Runs its argument while the model holds the anchors.
  using OnAnchors =
      std::function<absl::Status(absl::FunctionRef<absl::Status()>)>;

  TransformersReplica(PythonClient& client, const Layout& layout,
                      const RunSettings& settings, RankLinks& links,
                      OnAnchors on_anchors)
      : LeadingReplica(client, layout, settings, links),
        on_anchors_(std::move(on_anchors)) {}

  // Gives all ranks a new optimiser. `worker` names the site, whose dropout
  // must differ from that of the others.
  absl::Status Start(const std::string& worker);

  absl::StatusOr<StepResult> Step(const Batch& batch, double lr) override;
  absl::StatusOr<LossSum> Evaluate(const Batch& batch) override;
  // Only valid within WhileEvaluating, where the model holds the anchors.
  absl::StatusOr<LossSum> EvaluateAt(absl::Span<const float> /*theta*/,
                                     uint64_t /*revision*/,
                                     const Batch& batch) override {
    return Evaluate(batch);
  }
  absl::Status WhileEvaluating(
      absl::FunctionRef<absl::Status()> work) override {
    return on_anchors_(work);
  }

  std::vector<std::string> optimizer_buffers() const override {
    return {std::begin(kStateNames) + 1, std::end(kStateNames)};
  }
  // Only for a site of one rank. Several ranks each save their own share.
  absl::Status ReadOptimizer(size_t buffer, int64_t first,
                             absl::Span<float> out) override {
    return ReadState(1 + buffer,
                     Division::OnRankZero({first, std::ssize(out)}, 0), out);
  }
  absl::Status WriteOptimizer(size_t buffer, int64_t first,
                              absl::Span<const float> values) override {
    return WriteFromRankZero(1 + buffer, first, values);
  }

 private:
  // Sends a request with the rows of a checked batch, and returns the reply.
  absl::StatusOr<nlohmann::json> Compute(nlohmann::json request,
                                         const Batch& batch);

  const OnAnchors on_anchors_;
};

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_TRANSFORMERS_REPLICA_H_
