// Merges a new global model beneath the steps that a worker has trained since
// it took its update.
#ifndef WORKER_SYNC_KEPT_PROGRESS_H_
#define WORKER_SYNC_KEPT_PROGRESS_H_

#include "absl/types/span.h"

namespace diloco {

// Moves `local` by as much as mixing would move `taken`.
void MixTaken(float mix, absl::Span<const float> anchor,
              absl::Span<const float> taken, absl::Span<float> local);

// Keeps a buffer's progress since the take. If a positive value has fallen both
// here and in the run, the two falls multiply, since their sum could take a
// running variance below zero.
void KeepBufferProgress(absl::Span<const float> anchor,
                        absl::Span<const float> taken, absl::Span<float> local);

}  // namespace diloco

#endif  // WORKER_SYNC_KEPT_PROGRESS_H_
