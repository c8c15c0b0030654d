// The anchors are a worker's copy of the global model, fragment by fragment, in
// host memory. A pseudo-gradient is anchor minus local parameters, and a new
// version is merged into both. Local parameters that cannot be changed in place
// move a few frames at a time, and only through pinned memory.
//
// Each rank of an island holds a share of every fragment and of its residual
// (division.h), and a single process holds everything. The methods work on that
// share, and all ranks call those that touch the local parameters together.
// Rank 0 overrides the virtual methods to have the other ranks follow, so that
// they cover whole fragments (worker/island/leading_trainer.h).
#ifndef WORKER_SYNC_ANCHORS_H_
#define WORKER_SYNC_ANCHORS_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "common/base/page_buffer.h"
#include "common/io/digest.h"
#include "common/tensor/part_file.h"
#include "worker/sync/division.h"
#include "worker/sync/replica.h"
#include "worker/sync/residual.h"
#include "worker/sync/staging.h"

namespace diloco {

// Checkpoints store the anchors of all fragments under this name.
inline constexpr char kAnchorBuffer[] = "anchor";
// IsFragmentBuffer and IsBufferOf recognise the buffers of a checkpoint that
// cover a single fragment: its residuals, and the values that its last take has
// kept.
bool IsFragmentBuffer(absl::string_view name);
bool IsBufferOf(uint32_t fragment, absl::string_view name);

// This class is used from one thread, always the same one, unless a method says
// otherwise.
class Anchors {
 public:
  // The anchors start at zero. `layout` and `local` must outlive this object.
  Anchors(const Layout& layout, Parameters* local, int rank = 0, int ranks = 1);
  virtual ~Anchors() = default;

  const Layout& layout() const { return layout_; }
  int ranks() const { return ranks_; }
  const Division& division(uint32_t fragment) const {
    return shares_[fragment].division;
  }

  // Sets the anchor and the local values of a whole fragment.
  virtual absl::Status Load(uint32_t fragment, absl::Span<const float> values);
  // Sets the local values of a fragment back to its anchor.
  virtual absl::Status Rewind(uint32_t fragment);
  // Subtracts this rank's share of a pseudo-gradient from the local values of a
  // fragment, as if training had produced it.
  absl::Status Advance(uint32_t fragment, absl::Span<const float> update);

  enum class Feedback {
    kUnused,  // The update is not for sending, and leaves the residual alone.
    // The update includes what is left of the residual, and starts no new
    // residual.
    kOff,
    kOn,
  };
  struct TakeOptions {
    // With a copy the result is independent of later steps, and there is at
    // most one ticket per fragment. Without one no memory is needed, but the
    // next call must encode it, on the same thread and on all ranks.
    bool copy = false;
    bool flatten = false;  // See Parameters::ReadFlattened.
    bool keep = false;     // The local values are kept for kMixTaken.
    Feedback feedback = Feedback::kUnused;
    // Repeats the last take, which must have kept its values, with a copy. The
    // steps since then stay in the local values, and out of the update.
    bool again = false;
  };
  struct Ticket {
    uint32_t fragment = 0;
    TakeOptions options;
    PartEncoding encoding = {};  // The encoding points to the residual.
  };
  // Takes anchor minus local of a fragment, whose anchor and residual must stay
  // as they are until the ticket is released.
  virtual absl::StatusOr<Ticket> Take(uint32_t fragment, TakeOptions options);
  bool HasKept(uint32_t fragment) const {
    return shares_[fragment].kept != nullptr;
  }

  struct FileOptions {
    Codec codec = Codec::kFp32;
    Rounding rounding = {};
    bool write_back = false;  // See PartEncoding.
  };
  // Writes what was taken as a part file, with error feedback, and releases the
  // ticket. Returns the file's digest. An empty share writes nothing. Any
  // thread may call WriteUpdate, also while another is in another method.
  virtual absl::StatusOr<Digest> WriteUpdate(const Ticket& ticket,
                                             const FileOptions& options,
                                             WritableFile& file);
  // Does the same through the caller's writer, which the caller finishes.
  absl::Status Encode(const Ticket& ticket, PartWriter& writer);

  // Residual has a method for each of these fates of an update.
  enum class Fate { kAccepted, kNotCounted, kLost, kClear };
  virtual void SettleResidual(uint32_t fragment, Fate fate);
  // Moves `kept` times the residual back into the local values. `observe`, if
  // set, is shown this rank's share of it.
  using Observer = std::function<void(uint32_t, absl::Span<const float>)>;
  virtual absl::Status ReturnResidual(uint32_t fragment, float kept,
                                      const Observer& observe);

  // What becomes of the local values when the anchor changes.
  enum class MergeMode {
    kMix,    // local = mix * local + (1 - mix) * anchor (MixInto).
    kCarry,  // local += change.
    // Mixes the values that the last Take kept, and what was trained since
    // stays on top. The merge returns FAILED_PRECONDITION if none were kept, or
    // if a merge with a `mix` below 1 came between.
    kMixTaken,
  };
  // Adds a change to the anchor. `mix`, from 0 to 1, is the fraction of the
  // local values that kMix keeps. All frames are verified first, so nothing has
  // changed after an error.
  virtual absl::Status Merge(uint32_t fragment, const PartReader& change,
                             MergeMode mode, float mix);
  // Does this rank's part of Merge. `change` covers the fragment or exactly the
  // share, and may be null if the share is empty.
  absl::Status MergeShare(uint32_t fragment, const PartReader* change,
                          MergeMode mode, float mix);
  // Works like Merge where the new anchor comes whole.
  virtual absl::Status Adopt(uint32_t fragment, const Values& values,
                             MergeMode mode, float mix);
  // Adopts the next range of a fragment. `values` is this rank's part of it.
  virtual absl::Status AdoptRange(uint32_t fragment, ElementRange range,
                                  absl::Span<const float> values,
                                  MergeMode mode, float mix);

  // Blocks returns the digest of each frame of the anchor, and BlocksAfter the
  // digests that Merge would lead to. Any thread may call BlocksAfter while
  // that anchor stays as it is.
  virtual std::vector<Digest> Blocks(uint32_t fragment);
  virtual absl::StatusOr<std::vector<Digest>> BlocksAfter(
      uint32_t fragment, const PartReader& change);
  // AnchorDigest and DigestAfter join the results of Blocks and BlocksAfter
  // into the digest of a version.
  Digest AnchorDigest(uint32_t fragment);
  absl::StatusOr<Digest> DigestAfter(uint32_t fragment,
                                     const PartReader& change);
  // Copies this rank's share of the anchor to its place in a whole fragment.
  absl::Status ReadAnchor(uint32_t fragment, absl::Span<float> out) const;
  // Reads the local values of a whole fragment.
  absl::Status ReadLocal(uint32_t fragment, absl::Span<float> out) const;

  // This rank's shares of all fragments in turn, and a number that changes
  // whenever the anchors do.
  absl::Span<const float> values() const { return values_.span(); }
  uint64_t revision() const { return revision_; }

  // Describes consecutive values of one of a checkpoint's buffers.
  struct Held {
    std::string name;
    int64_t buffer_elements = 0;
    int64_t first = 0;  // In the buffer.
    absl::Span<const float> values;
  };
  // Lists what this rank holds of the anchors and the fragments' buffers.
  std::vector<Held> AllHeld() const;
  // Sets a whole buffer of those from a checkpoint, and leaves the local
  // parameters alone. Returns INVALID_ARGUMENT for a wrong name or size.
  absl::Status Restore(absl::string_view name, const Values& values);
  // Restores a range of a fragment. `values` is this rank's part of it.
  virtual absl::Status RestoreRange(absl::string_view name, uint32_t fragment,
                                    ElementRange range,
                                    absl::Span<const float> values);

 protected:
  // Returns an error unless `change` is intact and belongs to the fragment.
  absl::Status Check(uint32_t fragment, const PartReader& change) const;

 private:
  // Holds what this rank keeps of one fragment.
  struct Share {
    Division division;
    absl::Span<float> anchor = {};
    Residual residual = {};
    // The local parameters or a flattened update; null without a ticket.
    std::shared_ptr<StagingPool::Buffer> taken = nullptr;
    // The local parameters that TakeOptions::keep asked for, until the merge.
    std::shared_ptr<StagingPool::Buffer> kept = nullptr;
  };

  absl::Status Check(uint32_t fragment) const;
  absl::Status Check(uint32_t fragment, size_t elements) const;
  absl::Status Check(uint32_t fragment, MergeMode mode) const;
  absl::StatusOr<Ticket> TakeAgain(uint32_t fragment, TakeOptions options);
  // Returns a range of the anchor, which must lie in this rank's share.
  absl::Span<float> AnchorAt(uint32_t fragment, ElementRange range) const;
  // Returns the number of the frame of `change` with which the share begins.
  int64_t FirstFrame(uint32_t fragment, const PartReader& change) const;
  // Returns how many values each rank moves to its device at a time.
  int64_t PieceElements() const;
  absl::Span<float> Keep(Share& share);
  void DropKept(Share& share);
  Residual& ResidualWithoutBuffers(uint32_t fragment);
  // `local` and `delta` may be the same memory.
  void Subtract(uint32_t fragment, int64_t first, absl::Span<const float> local,
                absl::Span<float> delta) const;
  // Reads this rank's part of a range, which must not cut a hidden matrix if
  // they are to be flattened.
  absl::Status ReadUpdate(uint32_t fragment, ElementRange range,
                          absl::Span<float> update, bool flatten) const;
  // Returns where a call of ReadUpdate that starts at `first` should stop.
  int64_t EndOfRead(int64_t first, int64_t end, bool flatten) const;
  absl::Status EncodeLocal(uint32_t fragment, bool flatten, PartWriter& writer);
  absl::Status CopyLocal(const Division& range, absl::Span<float> out) const;
  // Returns pinned memory for the training thread, valid until the next call.
  absl::Span<float> Piece(size_t count);
  // Moves one piece of the anchor, and brings the local parameters in line.
  // move(begin, count, follow) moves a frame of this rank's part, and calls
  // follow(offset in that frame, change) for what it has moved.
  template <typename Move>
  absl::Status MovePiece(uint32_t fragment, const Division& piece,
                         MergeMode mode, float mix, const Move& move);
  // Blends the local parameters of a piece with the result of MovePiece.
  absl::Status BlendPiece(uint32_t fragment, const Division& piece,
                          absl::Span<const float> addend, MergeMode mode,
                          float mix);

  const Layout& layout_;
  Parameters* const local_;
  const int ranks_;
  PageBuffer values_;
  std::shared_ptr<void> pinned_;
  uint64_t revision_ = 0;
  StagingPool::Buffer piece_;
  std::vector<float> change_piece_;
  StagingPool staging_;
  std::vector<Share> shares_;  // One for each fragment.
};

}  // namespace diloco

#endif  // WORKER_SYNC_ANCHORS_H_
