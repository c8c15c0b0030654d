// The anchors are a worker's copy of the global model, fragment by fragment, in
// host memory. A pseudo-gradient is anchor minus local parameters, and a new
// version is merged into both. Local parameters that cannot be changed in place
// move a few frames at a time, and only through pinned memory.
#ifndef WORKER_SYNC_ANCHORS_H_
#define WORKER_SYNC_ANCHORS_H_

#include <cstdint>
#include <memory>
#include <vector>

#include "common/base/page_buffer.h"
#include "common/io/digest.h"
#include "common/tensor/part_file.h"
#include "worker/sync/replica.h"
#include "worker/sync/staging.h"

namespace diloco {

// It is used from one thread, always the same one, unless a method says
// otherwise. The virtual methods let tests watch the calls.
class Anchors {
 public:
  // The anchors start at zero. Both arguments outlive this object.
  Anchors(const Layout& layout, Parameters* local);
  virtual ~Anchors() = default;

  const Layout& layout() const { return layout_; }

  // Sets the anchor and the local values of a fragment.
  virtual absl::Status Load(uint32_t fragment, absl::Span<const float> values);
  // Sets the local values of a fragment back to its anchor.
  virtual absl::Status Rewind(uint32_t fragment);
  // Subtracts a pseudo-gradient from the local values of a fragment, as if
  // training had produced it.
  absl::Status Advance(uint32_t fragment, absl::Span<const float> update);

  struct TakeOptions {
    // With a copy the result is independent of later steps, and there is at
    // most one ticket per fragment. Without one no memory is needed, but Encode
    // must be the next call, on the same thread.
    bool copy = false;
    bool flatten = false;  // See Parameters::ReadFlattened.
    bool keep = false;     // The local values are kept for kMixTaken.
  };
  struct Ticket {
    uint32_t fragment = 0;
    TakeOptions options;
  };
  // Takes anchor minus local of a fragment, whose anchor must stay as it is
  // until the ticket is released.
  virtual absl::StatusOr<Ticket> Take(uint32_t fragment, TakeOptions options);
  // Encodes what was taken, and releases the ticket. The caller finishes the
  // writer. Any thread may call it, also while another is in another method.
  absl::Status Encode(Ticket ticket, PartWriter& writer);

  // This says what becomes of the local values when the anchor changes.
  enum class MergeMode {
    kMix,    // local = mix * local + (1 - mix) * anchor (MixInto).
    kCarry,  // local += change.
    // It mixes the values that the last Take kept, and what was trained since
    // stays on top. The merge returns FAILED_PRECONDITION if none were kept, or
    // if a merge with a `mix` below 1 came between.
    kMixTaken,
  };
  // Adds a change to the anchor. `mix`, from 0 to 1, is the share of the local
  // values that kMix keeps. All frames are verified first, so nothing has
  // changed after an error.
  virtual absl::Status Merge(uint32_t fragment, const PartReader& change,
                             MergeMode mode, float mix);
  // Does the same where the new anchor comes whole.
  virtual absl::Status Adopt(uint32_t fragment, const Values& values,
                             MergeMode mode, float mix);

  Digest AnchorDigest(uint32_t fragment) const;
  // Returns what the digest would be after Merge. Any thread may call it while
  // that anchor stays as it is.
  absl::StatusOr<Digest> DigestAfter(uint32_t fragment,
                                     const PartReader& change) const;
  absl::Status ReadAnchor(uint32_t fragment, absl::Span<float> out) const;
  absl::Status ReadLocal(uint32_t fragment, absl::Span<float> out) const;

  // All fragments, and a number that changes whenever they do.
  absl::Span<const float> values() const { return values_.span(); }
  uint64_t revision() const { return revision_; }
  // Sets them from a checkpoint, and leaves the local parameters alone.
  absl::Status Restore(const Values& values);

 private:
  absl::Status Check(uint32_t fragment) const;
  absl::Status Check(uint32_t fragment, size_t elements) const;
  absl::Status Check(uint32_t fragment, const PartReader& change) const;
  absl::Status Check(uint32_t fragment, MergeMode mode) const;
  absl::Span<float> Of(uint32_t fragment) const;
  void Set(int64_t first, absl::Span<const float> values);
  // `local` and `delta` may be the same memory.
  void Subtract(int64_t first, absl::Span<const float> local,
                absl::Span<float> delta) const;
  absl::Status ReadDelta(int64_t first, absl::Span<float> delta) const;
  // The range must not cut a hidden matrix if they are to be flattened.
  absl::Status ReadUpdate(int64_t first, absl::Span<float> update,
                          bool flatten) const;
  // Returns where a call of ReadUpdate that starts at `first` should stop.
  int64_t EndOfRead(int64_t first, int64_t end, bool flatten) const;
  absl::Status EncodeLocal(const FragmentSpec& spec, bool flatten,
                           PartWriter& writer);
  absl::Status CopyLocal(int64_t first, absl::Span<float> out) const;
  // Returns pinned memory for the training thread, valid until the next call.
  absl::Span<float> Piece(size_t count);
  // Moves one piece of the anchor, and brings the local parameters in line.
  // move(begin, count, follow) moves a frame of the piece, and calls
  // follow(offset in that frame, change) for what it has moved.
  template <typename Move>
  absl::Status MovePiece(uint32_t fragment, int64_t first, size_t count,
                         MergeMode mode, float mix, const Move& move);

  const Layout& layout_;
  Parameters* const local_;
  const PageBuffer values_;
  const std::shared_ptr<void> pinned_;
  uint64_t revision_ = 0;
  StagingPool::Buffer piece_;
  std::vector<float> change_piece_;
  StagingPool staging_;
  // By fragment; null without a ticket. Each holds the local parameters, or a
  // flattened update.
  std::vector<std::shared_ptr<StagingPool::Buffer>> taken_;
  // These are the local parameters that TakeOptions::keep asked for. Only the
  // training thread uses them.
  std::vector<std::shared_ptr<StagingPool::Buffer>> kept_;
};

}  // namespace diloco

#endif  // WORKER_SYNC_ANCHORS_H_
