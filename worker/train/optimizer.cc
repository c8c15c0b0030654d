#include "worker/train/optimizer.h"

#include <iterator>

#include "common/model/inner_optimizers.h"
#include "worker/train/adamw.h"
#include "worker/train/muon.h"

namespace diloco {
namespace {

template <typename Kind>
std::unique_ptr<Optimizer> NewOptimizer(const OptimizerSetup& setup) {
  return std::make_unique<Kind>(setup);
}

// One maker for each optimiser, in the order of kInnerOptimizers.
constexpr decltype(&MakeOptimizer) kOptimizerMakers[] = {NewOptimizer<AdamW>,
                                                         NewOptimizer<Muon>};
static_assert(std::size(kOptimizerMakers) == std::size(kInnerOptimizers));

}  // namespace

std::unique_ptr<Optimizer> MakeOptimizer(const OptimizerSetup& setup) {
  return kOptimizerMakers[setup.train.optimizer - kInnerOptimizers](setup);
}

AdamWStep DescribeStep(const TrainSettings& train, uint64_t number, double lr,
                       const at::Tensor& loss, const at::Tensor& norm) {
  const double per_norm = train.clip > 0 ? 1 / train.clip : 0;
  return {.lr = lr,
          .beta1 = train.beta1,
          .beta2 = train.beta2,
          .eps = train.eps,
          .number = at::full({}, static_cast<double>(number),
                             norm.options().dtype(at::kFloat)),
          .divisor = ((norm + 1e-6) * per_norm).clamp_min(1).to(at::kFloat),
          // Zero times a number is NaN unless the number is finite.
          .skip = ((loss + norm) * 0).ne(0).to(at::kFloat)};
}

}  // namespace diloco
