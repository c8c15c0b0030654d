#include "coordinator/aggregate/downlink.h"

#include <algorithm>

#include "coordinator/aggregate/fold_kernel.h"

namespace diloco {

namespace {

// What exceeds the codec's range waits like any other loss.
DILOCO_INLINE_BODY void CorrectBody(float kept, float largest, size_t n,
                                    float* __restrict residual,
                                    float* __restrict change) {
  for (size_t i = 0; i < n; ++i) {
    const float sum = kept * residual[i] + change[i];
    const float raised = sum < -largest ? -largest : sum;
    residual[i] = sum;
    change[i] = largest < raised ? largest : raised;
  }
}
DILOCO_DEFINE_PATHS(Correct,
                    (float kept, float largest, size_t n, float* residual,
                     float* change),
                    (kept, largest, n, residual, change))

DILOCO_INLINE_BODY void SettleBody(const float* __restrict sent, size_t n,
                                   float* __restrict residual,
                                   float* __restrict theta) {
  for (size_t i = 0; i < n; ++i) {
    residual[i] -= sent[i];
    theta[i] += sent[i];
  }
}
DILOCO_DEFINE_PATHS(Settle,
                    (const float* sent, size_t n, float* residual,
                     float* theta),
                    (sent, n, residual, theta))

}  // namespace

void Downlink::Forget(size_t first, size_t count) const {
  if (!residual_.empty()) std::fill_n(&residual_[first], count, 0.0f);
}

void Downlink::Apply(size_t first, absl::Span<float> change,
                     absl::Span<float> theta, absl::Span<char> encoded,
                     CpuPath path) const {
  if (residual_.empty()) {
    EncodeOnPath(path, codec_, change, encoded);
    if (codec_ != Codec::kFp32) DecodeOnPath(path, codec_, encoded, change);
    ApplyChangeOnPath(path, change, theta);
    return;
  }
  float* const residual = &residual_[first];
  CorrectPaths[PathIndex(path)](kept_, TraitsOf(codec_).largest, change.size(),
                                residual, change.data());
  EncodeOnPath(path, codec_, change, encoded);
  DecodeOnPath(path, codec_, encoded, change);
  SettlePaths[PathIndex(path)](change.data(), change.size(), residual,
                               theta.data());
}

}  // namespace diloco
