#include "worker/train/adamw.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "worker/train/weights.h"

namespace diloco {

AdamW::AdamW(const TrainSettings& settings, const Ops& ops,
             const std::vector<OptimizerSlice>& slices, CoupledMoments coupled)
    : settings_(settings), ops_(ops), coupled_(std::move(coupled)) {
  decayed_.weight_decay = settings.weight_decay;
  for (const OptimizerSlice& slice : slices) {
    const auto add = [&](AdamWGroup& group, int64_t first, int64_t end) {
      for (; first < end; first += kPieceElements) {
        const int64_t count = std::min(kPieceElements, end - first);
        group.values.push_back(slice.state[0].narrow(0, first, count));
        group.grads.push_back(slice.grads.narrow(0, first, count));
        group.exp_avg.push_back(slice.state[1].narrow(0, first, count));
        group.exp_avg_sq.push_back(slice.state[2].narrow(0, first, count));
      }
    };
    add(decayed_, 0, slice.decayed);
    add(undecayed_, slice.decayed, slice.grads.numel());
  }
}

void AdamW::AddCoupledMean(const at::Tensor& mean) const {
  for (const at::Tensor& part : coupled_.parts) {
    mean.add_(part.sum(), 1.0 / static_cast<double>(coupled_.elements));
  }
}

void AdamW::Step(uint64_t number, double lr, const at::Tensor& loss,
                 const at::Tensor& norm, const at::Tensor& coupled_mean) {
  const double per_norm = settings_.clip > 0 ? 1 / settings_.clip : 0;
  const AdamWStep step = {
      .lr = lr,
      .beta1 = settings_.beta1,
      .beta2 = settings_.beta2,
      .eps = settings_.eps,
      .number = at::full({}, static_cast<double>(number),
                         norm.options().dtype(at::kFloat)),
      .divisor = ((norm + 1e-6) * per_norm).clamp_min(1).to(at::kFloat),
      // Zero times a number is NaN unless the number is finite.
      .skip = ((loss + norm) * 0).ne(0).to(at::kFloat)};
  for (at::Tensor part : coupled_.parts) {
    at::where_out(part, step.skip.ne(0), part, coupled_mean.to(at::kFloat));
  }
  for (const AdamWGroup* group : {&decayed_, &undecayed_}) {
    if (!group->values.empty()) ops_.adamw(*group, step);
  }
}

}  // namespace diloco
