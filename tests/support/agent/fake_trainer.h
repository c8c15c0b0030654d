// A trainer with known gradients: whole runs in milliseconds, no torch. Only
// its Replica is a fake; the anchors are the product's. The gradient of every
// parameter is local - target + a little of the batch's first id, and a running
// average of it is the optimiser's state: lost state, a wrong data position or
// a wrong base all change the result.
#ifndef TESTS_SUPPORT_AGENT_FAKE_TRAINER_H_
#define TESTS_SUPPORT_AGENT_FAKE_TRAINER_H_

#include <atomic>
#include <functional>
#include <memory>
#include <utility>
#include <vector>

#include "worker/sync/trainer.h"

namespace diloco {

// What a test has asked of the fake replica; see FakeTrainer's methods.
struct FakeScript {
  uint64_t poison_at = 0;
  uint64_t spike_at = 0;
  float spike = 0;
  uint64_t skip_first = 0;
  uint64_t skip_last = 0;
  bool plain_sgd = false;
  bool cold = false;
  std::atomic<int>* evaluations = nullptr;
  double disturbed = 1;
  std::function<void()> spend;
  std::atomic<uint64_t>* step_count = nullptr;
  std::vector<std::pair<double, int64_t>>* log = nullptr;
};

class FakeTrainer : public Trainer {
 public:
  FakeTrainer(const Layout& layout, float target)
      : FakeTrainer(layout, target, std::make_shared<FakeScript>()) {}
  ~FakeTrainer() override {
    if (keep_ != nullptr) *keep_ = Anchor();
  }

  // From the n-th step on (1-based) the local values turn NaN after the step.
  void PoisonAtStep(uint64_t step) { script_->poison_at = step; }
  // After the n-th step one local value is moved by `amount`, once.
  void SpikeAtStep(uint64_t step, float amount) {
    script_->spike_at = step;
    script_->spike = amount;
  }
  // Appends rate and windows of each step to `log`, which outlives this
  // trainer.
  void LogSteps(std::vector<std::pair<double, int64_t>>* log) {
    script_->log = log;
  }
  // Appends to `log` at each take how many steps the local values are away
  // from the anchor; `log` outlives this trainer.
  void LogTakes(std::vector<uint32_t>* log) { takes_ = log; }
  // Steps first to last (1-based) are skipped as not finite.
  void SkipSteps(uint64_t first, uint64_t last) {
    script_->skip_first = first;
    script_->skip_last = last;
  }
  // The step follows the gradient itself instead of its running average.
  void UsePlainSgd() { script_->plain_sgd = true; }
  // Called before each step, for the time that it is to take.
  void SpendBeforeStep(std::function<void()> spend) {
    script_->spend = std::move(spend);
  }
  // The optimiser's state of a checkpoint is not taken over.
  void StartCold() { script_->cold = true; }
  // The anchor is copied there when this trainer ends.
  void KeepAnchor(std::vector<float>* out) { keep_ = out; }
  // Counts steps; `count` outlives this trainer.
  void CountSteps(std::atomic<uint64_t>* count) { script_->step_count = count; }
  // EvaluateAnchor finds a loss that is wrong by this factor.
  void DisturbEvaluations(double factor) { script_->disturbed = factor; }
  // Counts calls of EvaluateAnchor; `count` outlives this trainer.
  void CountEvaluations(std::atomic<int>* count) {
    script_->evaluations = count;
  }
  // Adds 1 to a value of the anchor, as a fault of the memory would.
  void DamageAnchor(int64_t element);

  // These also count the steps for LogTakes.
  absl::StatusOr<StepResult> Step(const Batch& batch, double lr) override;
  absl::Status Load(uint32_t fragment, absl::Span<const float> values) override;
  absl::Status Rewind(uint32_t fragment) override;
  absl::Status Adopt(uint32_t fragment, const Values& values, MergeMode mode,
                     float mix) override;
  absl::Status Merge(uint32_t fragment, const PartReader& change,
                     MergeMode mode, float mix) override;
  absl::StatusOr<Ticket> Take(uint32_t fragment, TakeOptions options) override;

 private:
  FakeTrainer(const Layout& layout, float target,
              const std::shared_ptr<FakeScript>& script);
  std::vector<float> Anchor();

  const std::shared_ptr<FakeScript> script_;
  std::vector<float>* keep_ = nullptr;
  std::vector<uint32_t>* takes_ = nullptr;
  uint32_t steps_off_anchor_ = 0;
};

}  // namespace diloco

#endif  // TESTS_SUPPORT_AGENT_FAKE_TRAINER_H_
