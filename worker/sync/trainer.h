// The trainer seam: one replica of the model, its optimiser and its anchors
// (the last global copy of each fragment). No torch here. The
// implementation is replica_trainer.h; tests give it a fake Replica.
//
// One thread at a time, always the same one (LibTorch's memory grows when steps
// run on fresh threads).
#ifndef WORKER_SYNC_TRAINER_H_
#define WORKER_SYNC_TRAINER_H_

#include <cstdint>
#include <functional>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "common/io/digest.h"
#include "common/tensor/layout.h"
#include "common/tensor/part_file.h"
#include "worker/sync/batch.h"

namespace diloco {

inline constexpr char kAnchorBuffer[] = "anchor";
inline constexpr char kLocalBuffer[] = "local";
inline bool IsOptimizerBuffer(absl::string_view name) {
  return name != kAnchorBuffer && name != kLocalBuffer;
}

class Trainer {
 public:
  virtual ~Trainer() = default;

  virtual const Layout& layout() const = 0;

  // One optimiser step over the whole batch (in micro-batches, exactly
  // token-weighted), gradients clipped by global norm. A batch in which nothing
  // counts is skipped. INVALID_ARGUMENT for a bad shape or an id outside the
  // vocabulary.
  virtual absl::StatusOr<StepResult> Step(const Batch& batch, double lr) = 0;
  // Loss of the local parameters; no gradient.
  virtual absl::StatusOr<LossSum> Evaluate(const Batch& batch) = 0;
  // The same of the anchors. At any time: nothing else is touched, so that
  // training goes on as it would have.
  virtual absl::StatusOr<LossSum> EvaluateAnchor(const Batch& batch) = 0;

  // Sets anchor and local values of a fragment (elements as in the layout).
  virtual absl::Status Load(uint32_t fragment,
                            absl::Span<const float> values) = 0;
  // Sets the local values of a fragment back to the anchor.
  virtual absl::Status Rewind(uint32_t fragment) = 0;
  // Subtracts a pseudo-gradient from the local values of a fragment, as if
  // training had produced it.
  virtual absl::Status Advance(uint32_t fragment,
                               absl::Span<const float> update) = 0;
  struct TakeOptions {
    // With a copy the result is independent of later steps, and there is at
    // most one ticket per fragment. Without one no memory is needed, but Encode
    // must be the next call, on the same thread.
    bool copy = false;
    bool flatten = false;  // As Parameters::ReadFlattened.
    bool keep = false;     // The local values are kept for kMixTaken.
  };
  struct Ticket {
    uint32_t fragment = 0;
    TakeOptions options;
  };
  // Takes anchor - local of a fragment, whose anchor must stay as it is until
  // the ticket is released.
  virtual absl::StatusOr<Ticket> Take(uint32_t fragment,
                                      TakeOptions options) = 0;
  // Encodes what was taken, frame by frame, and releases the ticket. The caller
  // finishes the writer. On any thread, also while others are in other calls.
  virtual absl::Status Encode(Ticket ticket, PartWriter& writer) = 0;

  // What becomes of the local values when a change is added to the anchor.
  enum class MergeMode {
    kMix,    // local = mix * local + (1 - mix) * anchor (MixInto).
    kCarry,  // local += change.
    // As kMix for the values that the last Take kept, and what was trained
    // since stays on top. FAILED_PRECONDITION if it kept none, or if a merge
    // with a `mix` below 1 came between.
    kMixTaken,
  };
  // Applies a decoded update blob. `mix`, 0..1, is the share of the local
  // values that kMix keeps: at 0 they are replaced. All frames are verified
  // first: after an error nothing has changed.
  virtual absl::Status Merge(uint32_t fragment, const PartReader& change,
                             MergeMode mode, float mix) = 0;
  // The same where the new anchor comes whole.
  virtual absl::Status Adopt(uint32_t fragment, const Values& values,
                             MergeMode mode, float mix) = 0;

  virtual Digest AnchorDigest(uint32_t fragment) = 0;
  // What it would be after Merge. On any thread, while that anchor stays as it
  // is.
  virtual absl::StatusOr<Digest> DigestAfter(uint32_t fragment,
                                             const PartReader& change) = 0;
  // Copies out, e.g. for export and comparison.
  virtual absl::Status ReadAnchor(uint32_t fragment, absl::Span<float> out) = 0;
  virtual absl::Status ReadLocal(uint32_t fragment, absl::Span<float> out) = 0;

  // Everything a bit-exact continuation needs, as named flat buffers ("local",
  // "anchor", "exp_avg", "exp_avg_sq") plus the optimiser's step count. The
  // values are read when the sink asks for them, at the latest before the next
  // step.
  using StateSink =
      std::function<absl::Status(absl::string_view name, const Values&)>;
  virtual absl::Status ExportState(const StateSink& sink) = 0;
  virtual absl::Status ImportState(absl::string_view name,
                                   const Values& values) = 0;
  virtual uint64_t optimizer_steps() const = 0;
  virtual void set_optimizer_steps(uint64_t steps) = 0;
};

}  // namespace diloco

#endif  // WORKER_SYNC_TRAINER_H_
