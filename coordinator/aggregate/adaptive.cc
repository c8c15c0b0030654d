#include "coordinator/aggregate/adaptive.h"

#include <algorithm>
#include <cmath>

namespace diloco {
namespace {

// Unlike std::pow, it gives the same bits with every C library.
double WholePower(double base, uint64_t exponent) {
  double result = 1;
  for (; exponent > 0; exponent /= 2, base *= base) {
    if (exponent % 2 == 1) result *= base;
  }
  return result;
}

// `next_v(v, g^2)` advances the second moment, and its root is divided by
// `root_bias`.
template <typename NextV>
void AdaptiveStep(const StepSpec& spec, const OuterTile& tile, double lr,
                  double root_bias, const NextV& next_v) {
  // A square beyond this would make the second moment infinite for good.
  constexpr float kLargestSquare = 0x1p126f;
  // With a small beta2 and eps, the quotient can overflow.
  constexpr float kLargestChange = 0x1p96f;
  const auto share = static_cast<float>(1 - spec.momentum);
  const auto eps = static_cast<float>(kAdaptiveParams[1].In(spec));
  const auto rate = static_cast<float>(spec.share * lr);
  const auto bias = static_cast<float>(root_bias);
  const float* const __restrict g = tile.gradient.data();
  float* const __restrict m = tile.state[0].data();
  float* const __restrict v = tile.state[1].data();
  float* const __restrict change = tile.change.data();
  const size_t count = tile.change.size();
  for (size_t i = 0; i < count; ++i) {
    m[i] += share * (g[i] - m[i]);
    v[i] = next_v(v[i], std::min(g[i] * g[i], kLargestSquare));
    change[i] = std::clamp(-rate * (m[i] / (std::sqrt(v[i]) / bias + eps)),
                           -kLargestChange, kLargestChange);
  }
}

}  // namespace

void AdamStep(const StepSpec& spec, const OuterTile& tile) {
  const double beta2 = kAdaptiveParams[0].In(spec);
  AdaptiveStep(
      spec, tile, spec.lr / (1 - WholePower(spec.momentum, tile.step)),
      std::sqrt(1 - WholePower(beta2, tile.step)),
      [kept = static_cast<float>(beta2), share = static_cast<float>(1 - beta2)](
          float v, float square) { return kept * v + share * square; });
}

void YogiStep(const StepSpec& spec, const OuterTile& tile) {
  const double eps = kAdaptiveParams[1].In(spec);
  if (tile.step == 1)
    std::ranges::fill(tile.state[1], static_cast<float>(eps * eps));
  const auto share = static_cast<float>(1 - kAdaptiveParams[0].In(spec));
  AdaptiveStep(spec, tile, spec.lr, 1, [share](float v, float square) {
    const float sign = v > square ? 1.0f : v < square ? -1.0f : 0.0f;
    return v - share * square * sign;
  });
}

}  // namespace diloco
