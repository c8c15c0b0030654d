#include "tests/support/agent/fake_trainer.h"

#include <algorithm>
#include <limits>
#include <string>

#include "common/base/logging.h"

namespace diloco {
namespace {

LossSum SumOf(absl::Span<const float> values, const Batch& batch) {
  LossSum sum;
  sum.tokens =
      static_cast<uint64_t>(batch.windows * (batch.ids_per_window - 1));
  const double error = values[0] - 1.0;
  sum.loss_sum = error * error * static_cast<double>(sum.tokens);
  return sum;
}

class FakeReplica final : public Replica {
 public:
  FakeReplica(const Layout& layout, float target,
              std::shared_ptr<const FakeScript> script)
      : layout_(layout),
        target_(target),
        script_(std::move(script)),
        local_(layout.elements),
        average_(layout.elements) {}

  absl::Status ReadFlattened(absl::Span<const HiddenMatrix>) override {
    return absl::UnimplementedError("the fake replica has no device");
  }

  absl::StatusOr<StepResult> Step(const Batch& batch, double lr) override {
    if (script_->spend) script_->spend();
    ++steps_;
    if (script_->step_count != nullptr) ++*script_->step_count;
    if (script_->log != nullptr) script_->log->push_back({lr, batch.windows});
    const float nudge = static_cast<float>(batch.ids[0]) * 1e-3f;
    StepResult result;
    result.tokens =
        static_cast<uint64_t>(batch.windows * (batch.ids_per_window - 1));
    if (steps_ >= script_->skip_first && steps_ <= script_->skip_last) {
      result.loss = result.grad_norm = std::numeric_limits<double>::quiet_NaN();
      result.skipped = true;
      return result;
    }
    for (const TensorSpec& tensor : layout_.tensors) {
      for (int64_t i = tensor.offset; i < tensor.offset + tensor.elements;
           ++i) {
        const auto at = static_cast<size_t>(i);
        const float gradient = local_[at] - target_ + nudge;
        result.loss += 0.5 * static_cast<double>(gradient) * gradient;
        average_[at] = script_->plain_sgd
                           ? gradient
                           : 0.5f * average_[at] + 0.5f * gradient;
        local_[at] -= static_cast<float>(lr) * average_[at];
        if (script_->poison_at != 0 && steps_ >= script_->poison_at) {
          local_[at] = std::numeric_limits<float>::quiet_NaN();
        }
      }
    }
    if (steps_ == script_->spike_at) local_[0] += script_->spike;
    result.loss /= static_cast<double>(layout_.parameters);
    result.grad_norm = 1;
    return result;
  }

  absl::StatusOr<LossSum> Evaluate(const Batch& batch) override {
    return SumOf(local_, batch);
  }
  absl::StatusOr<LossSum> EvaluateAt(absl::Span<const float> theta, uint64_t,
                                     const Batch& batch) override {
    if (script_->evaluations != nullptr) ++*script_->evaluations;
    LossSum sum = SumOf(theta, batch);
    sum.loss_sum *= script_->disturbed;
    return sum;
  }

  absl::Status ReadParameters(int64_t first, absl::Span<float> out) override {
    std::copy_n(local_.begin() + first, out.size(), out.begin());
    return absl::OkStatus();
  }
  absl::Status WriteParameters(int64_t first,
                               absl::Span<const float> values) override {
    std::ranges::copy(values, local_.begin() + first);
    return absl::OkStatus();
  }
  std::vector<std::string> optimizer_buffers() const override {
    return {"average"};
  }
  absl::Status ReadOptimizer(size_t, int64_t first,
                             absl::Span<float> out) override {
    std::copy_n(average_.begin() + first, out.size(), out.begin());
    return absl::OkStatus();
  }
  absl::Status WriteOptimizer(size_t, int64_t first,
                              absl::Span<const float> values) override {
    if (!script_->cold) std::ranges::copy(values, average_.begin() + first);
    return absl::OkStatus();
  }
  uint64_t optimizer_steps() const override { return steps_; }
  void set_optimizer_steps(uint64_t steps) override { steps_ = steps; }

 private:
  const Layout layout_;
  const float target_;
  const std::shared_ptr<const FakeScript> script_;
  uint64_t steps_ = 0;
  std::vector<float> local_, average_;
};

}  // namespace

FakeTrainer::FakeTrainer(const Layout& layout, float target,
                         const std::shared_ptr<FakeScript>& script)
    : Trainer(layout, std::make_unique<FakeReplica>(layout, target, script)),
      script_(script) {}

std::vector<float> FakeTrainer::Anchor() {
  std::vector<float> all(layout().elements);
  for (uint32_t f = 0; f < layout().fragments.size(); ++f) {
    const FragmentSpec& spec = layout().fragments[f];
    DILOCO_CHECK(Trainer::ReadAnchor(
                     f, absl::MakeSpan(all).subspan(spec.first, spec.elements))
                     .ok());
  }
  return all;
}

void FakeTrainer::DamageAnchor(int64_t element) {
  std::vector<float> all = Anchor();
  all[element] += 1;
  DILOCO_CHECK(Trainer::ImportState(kAnchorBuffer, all).ok());
}

absl::StatusOr<StepResult> FakeTrainer::Step(const Batch& batch, double lr) {
  ++steps_off_anchor_;
  return Trainer::Step(batch, lr);
}

absl::Status FakeTrainer::Load(uint32_t fragment,
                               absl::Span<const float> values) {
  steps_off_anchor_ = 0;
  return Trainer::Load(fragment, values);
}

absl::Status FakeTrainer::Rewind(uint32_t fragment) {
  steps_off_anchor_ = 0;
  return Trainer::Rewind(fragment);
}

absl::Status FakeTrainer::Adopt(uint32_t fragment, const Values& values,
                                MergeMode mode, float mix) {
  if (mode == MergeMode::kMix) steps_off_anchor_ = 0;
  return Trainer::Adopt(fragment, values, mode, mix);
}

absl::Status FakeTrainer::Merge(uint32_t fragment, const PartReader& change,
                                MergeMode mode, float mix) {
  if (mode == MergeMode::kMix) steps_off_anchor_ = 0;
  return Trainer::Merge(fragment, change, mode, mix);
}

absl::StatusOr<Trainer::Ticket> FakeTrainer::Take(uint32_t fragment,
                                                  TakeOptions options) {
  if (takes_ != nullptr) takes_->push_back(steps_off_anchor_);
  return Trainer::Take(fragment, options);
}

}  // namespace diloco
