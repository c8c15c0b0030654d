#include "worker/train/flatten.h"

#include <limits>
#include <utility>

#include "worker/train/newton_schulz.h"

namespace diloco {

namespace {

// The coefficients of MuLoCo (facebookresearch/MuLoCo).
constexpr NewtonSchulzSteps kFlatteningSteps = {{{4.0848, -6.8946, 2.9270},
                                                 {3.9505, -6.3029, 2.6377},
                                                 {3.7418, -5.5913, 2.3037},
                                                 {2.8769, -3.1427, 1.2046},
                                                 {2.8366, -3.0525, 1.2012}}};

}  // namespace

at::Tensor FlattenSpectrum(const at::Tensor& update) {
  if (update.size(0) > update.size(1)) {
    return FlattenSpectrum(update.t()).t();
  }
  constexpr float kTiny = std::numeric_limits<float>::min();
  // Dividing by the largest value first keeps the squares in range.
  const at::Tensor largest =
      at::maximum(update.max(), update.min().neg()).clamp_min(kTiny);
  at::Tensor x = update / largest;
  const at::Tensor norm = x.norm().clamp_min(kTiny);
  x.div_(norm);
  x = NewtonSchulz(std::move(x), kFlatteningSteps);
  return x.mul_(norm / x.norm().clamp_min(kTiny)).mul_(largest);
}

}  // namespace diloco
