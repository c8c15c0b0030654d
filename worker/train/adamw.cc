#include "worker/train/adamw.h"

#include <algorithm>

#include "worker/train/weights.h"

namespace diloco {

AdamW::AdamW(const OptimizerSetup& setup)
    : ops_(setup.backend.ops),
      coupled_(setup.train.coupled_head ? setup.state.HeadMoments(setup.layout)
                                        : CoupledMoments()) {
  decayed_.weight_decay = setup.train.weight_decay;
  for (const OptimizerSlice& slice : setup.state.OwnedSlices()) {
    const auto add = [&](AdamWGroup& group, int64_t first, int64_t end) {
      for (; first < end; first += kPieceElements) {
        const int64_t count = std::min(kPieceElements, end - first);
        for (const auto& [done, part] : slice.Parts(2, first, count)) {
          const int64_t at = first + done;
          group.values.push_back(slice.state[0].narrow(0, at, part.numel()));
          group.grads.push_back(slice.grads.narrow(0, at, part.numel()));
          group.exp_avg.push_back(slice.state[1].narrow(0, at, part.numel()));
          group.exp_avg_sq.push_back(part);
        }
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

void AdamW::Step(const AdamWStep& step, const at::Tensor& coupled_mean) {
  for (at::Tensor part : coupled_.parts) {
    at::where_out(part, step.skip.ne(0), part, coupled_mean.to(at::kFloat));
  }
  for (const AdamWGroup* group : {&decayed_, &undecayed_}) {
    if (!group->values.empty()) ops_.adamw(*group, step);
  }
}

}  // namespace diloco
