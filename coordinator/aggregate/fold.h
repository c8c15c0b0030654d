// The fold: mean of the members' updates, outer step, update blob, new theta.
// One linear pass over the fragment, tile by tile (a tile is a frame of 2^18
// elements), members in the order given (worker name); where the merge rule
// looks at the updates, one pass before it (gram_stage.h). Memory does not grow
// with members; the result depends neither on arrival order nor on the CPU.
// Used by coordinator/runtime; the arithmetic is in fold_kernel.h.
//
// The default step: PyTorch's SGD (DiLoCo, arXiv 2311.08105, algorithm 1; signs
// as in torch.optim.SGD with the mean pseudo-gradient as gradient):
//   mean = sum_i w_i * f_i * delta_i / sum_i w_i    double sums, rounded once;
//                                             f: merge_factors.h, 1 for a mean
//   m    = mu * m + mean                      m starts at 0
//   c    = -(lr * (mean + mu * m))            Nesterov
//   c    = -(lr * m)                          otherwise
//   theta = theta + decode(encode(c))         what every worker applies too
// Buffers take the weighted mean: f = 1, lr = 1, mu = 0.
// merge_rules.h and outer_rules.h list the other rules.
#ifndef COORDINATOR_AGGREGATE_FOLD_H_
#define COORDINATOR_AGGREGATE_FOLD_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"
#include "common/tensor/layout.h"
#include "common/tensor/part_file.h"
#include "coordinator/aggregate/fold_kernel.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/core/step_spec.h"

namespace diloco {

// The largest |delta| that a fold takes, 2^96. Momentum and theta then stay
// finite for 2^30 rounds at least, whatever they hold. Screens refuse larger
// ones on arrival.
inline constexpr float kMaxFoldMagnitude = 0x1p96f;

struct FoldMember {
  std::string worker;
  uint64_t weight = 1;
  PartReader* update = nullptr;  // Not owned.
  // Of its values, as PartScreen found; 0: not known, the fold looks first.
  float max_abs = 0;
};

// The part of a fragment that a fold covers. The default is all of it. The
// updates may be of just that part, unless the merge rule has factors.
struct FoldScope {
  // Of the whole fragment, in order; a mean needs them only for buffers.
  absl::Span<const MergeTensor> tensors = {};
  int64_t first = 0;  // A multiple of kFrameElements.
  int64_t after = 0;  // Elements of the fragment that follow the part.
};
// Those of a fragment of a layout.
std::vector<MergeTensor> MergeTensorsOf(const Layout& layout,
                                        uint32_t fragment);

struct FoldResult {
  Digest digest;       // Of theta after the fold.
  Digest blob_digest;  // Of the update blob file.
  uint64_t blob_bytes = 0;
  Digest theta_image_digest;  // Set when image files were given.
  Digest momentum_image_digest;
  uint64_t theta_image_bytes = 0;
  uint64_t momentum_image_bytes = 0;
  double mean_norm = 0;  // L2 of the merged pseudo-gradient.
};

// Where a fold writes; nothing is synced or renamed here.
struct FoldOutput {
  WritableFile* blob = nullptr;
  WritableFile* theta_image = nullptr;     // Both or neither.
  WritableFile* momentum_image = nullptr;  // Of the whole outer state.
};

// Folds `members` (with equal headers) into theta and outer state in
// place, on all cores. Theta moves by what the blob decodes to, which is zero
// without members.
// INVALID_ARGUMENT before anything is changed, naming the worker, when a header
// disagrees with `fragment` and theta's size, a value is beyond
// kMaxFoldMagnitude or not finite, the weights are zero or overflow, or the
// tensors are not those of the fragment; FAILED_PRECONDITION for a rule of a
// later release. `outer_state` follows OuterStateLayout. After any later
// failure (DATA_LOSS: a member's frame is damaged; a write error) theta and
// outer state are undefined: the caller reloads them from the newest image.
absl::StatusOr<FoldResult> Fold(uint32_t fragment,
                                absl::Span<const FoldMember> members,
                                const StepSpec& step, Codec codec_down,
                                absl::Span<float> theta,
                                absl::Span<float> outer_state,
                                const FoldOutput& output,
                                const FoldScope& scope = {});

// Writes a whole fragment as an fp32 part file (the images of version 0) and
// returns the digest of the file.
absl::StatusOr<Digest> WriteImage(WritableFile* file, uint32_t fragment,
                                  absl::Span<const float> values);

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_FOLD_H_
