// Encodes the change of an outer step for the workers, and applies the decoded
// change to the global model, so that both sides stay equal. The error of a
// lossy codec is kept in a residual and added to the next change (error
// feedback).
#ifndef COORDINATOR_AGGREGATE_DOWNLINK_H_
#define COORDINATOR_AGGREGATE_DOWNLINK_H_

#include <cstddef>

#include "absl/types/span.h"
#include "common/tensor/codec.h"

namespace diloco {

// Calls on different ranges may run in parallel.
class Downlink {
 public:
  // `residual` is empty for a codec without `downlink_feedback`. Otherwise it
  // shrinks by the fraction `decay` in every step.
  Downlink(Codec codec, float decay, absl::Span<float> residual)
      : codec_(codec), kept_(1 - decay), residual_(residual) {}

  Codec codec() const { return codec_; }

  // Clears a range of the residual. A model's buffers need this, because their
  // next updates already contain the error of the last change.
  void Forget(size_t first, size_t count) const;
  // Encodes `change` into `encoded` and applies it to `theta`, for the range
  // that starts at element `first`. The range must be a whole frame unless the
  // codec is plain. `change` is overwritten.
  void Apply(size_t first, absl::Span<float> change, absl::Span<float> theta,
             absl::Span<char> encoded, CpuPath path = BestCpuPath()) const;

 private:
  const Codec codec_;
  const float kept_;
  const absl::Span<float> residual_;
};

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_DOWNLINK_H_
