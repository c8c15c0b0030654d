#include "worker/train/adamw.h"

#include <algorithm>
#include <vector>

#include "worker/train/weights.h"

namespace diloco {

AdamW::AdamW(const TrainSettings& settings, const Layout& layout,
             const Ops& ops, const at::Tensor& values, const at::Tensor& grads)
    : settings_(settings),
      ops_(ops),
      grads_(grads),
      moments_{ops.empty(values.sizes(), values).zero_(),
               ops.empty(values.sizes(), values).zero_()} {
  const auto add = [&](AdamWGroup& group, int64_t first, int64_t end) {
    for (; first < end; first += kPieceElements) {
      const int64_t count = std::min(kPieceElements, end - first);
      group.values.push_back(values.narrow(0, first, count));
      group.grads.push_back(grads.narrow(0, first, count));
      group.exp_avg.push_back(moments_[0].narrow(0, first, count));
      group.exp_avg_sq.push_back(moments_[1].narrow(0, first, count));
    }
  };
  decayed_.weight_decay = settings.weight_decay;
  for (const FragmentSpec& fragment : layout.fragments) {
    const int64_t middle = fragment.first + fragment.decayed_elements;
    add(decayed_, fragment.first, middle);
    add(undecayed_, middle, fragment.first + fragment.elements);
  }
}

at::Tensor AdamW::GradientNorm() const {
  std::vector<at::Tensor> pieces = grads_.split(kPieceElements);
  for (at::Tensor& piece : pieces) piece = ops_.sum_squares(piece);
  return at::stack(pieces).sum().sqrt();
}

void AdamW::Step(uint64_t number, double lr, const at::Tensor& loss,
                 const at::Tensor& norm) {
  const double per_norm = settings_.clip > 0 ? 1 / settings_.clip : 0;
  const AdamWStep step = {
      .lr = lr,
      .beta1 = settings_.beta1,
      .beta2 = settings_.beta2,
      .eps = settings_.eps,
      .number = at::full({}, static_cast<double>(number), grads_.options()),
      .divisor = ((norm + 1e-6) * per_norm).clamp_min(1).to(at::kFloat),
      // Zero times a number is NaN unless the number is finite.
      .skip = ((loss + norm) * 0).ne(0).to(at::kFloat)};
  ops_.adamw(decayed_, step);
  ops_.adamw(undecayed_, step);
}

}  // namespace diloco
