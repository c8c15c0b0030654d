// The anchors are a worker's copy of the global model, fragment by fragment, in
// host memory. A pseudo-gradient is anchor minus local parameters, and a new
// version is merged into both. The local parameters are read and written a
// few frames at a time. Each method has the contract of its namesake in
// trainer.h.
#ifndef WORKER_SYNC_ANCHORS_H_
#define WORKER_SYNC_ANCHORS_H_

#include <cstdint>
#include <vector>

#include "common/base/page_buffer.h"
#include "worker/sync/replica.h"
#include "worker/sync/trainer.h"

namespace diloco {

class Anchors {
 public:
  // The anchors start at zero. Both arguments outlive this object.
  Anchors(const Layout& layout, Parameters* local);

  absl::Status Load(uint32_t fragment, absl::Span<const float> values);
  absl::Status Rewind(uint32_t fragment);
  absl::Status Advance(uint32_t fragment, absl::Span<const float> update);
  absl::StatusOr<Trainer::Ticket> Take(uint32_t fragment, bool copy);
  absl::Status Encode(Trainer::Ticket ticket, PartWriter& writer);
  absl::Status Merge(uint32_t fragment, const PartReader& change,
                     Trainer::MergeMode mode, float mix);
  absl::Status Adopt(uint32_t fragment, const Values& values,
                     Trainer::MergeMode mode, float mix);
  Digest AnchorDigest(uint32_t fragment) const;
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
  absl::Span<float> Of(uint32_t fragment) const;
  void Set(int64_t first, absl::Span<const float> values);
  absl::Status Subtract(int64_t first, absl::Span<float> delta) const;
  // Brings one piece of the local parameters in line with the anchor, which has
  // just moved by `change`.
  absl::Status Follow(uint32_t fragment, int64_t first,
                      absl::Span<const float> change, Trainer::MergeMode mode,
                      float mix);

  const Layout& layout_;
  Parameters* const local_;
  const PageBuffer values_;
  uint64_t revision_ = 0;
  std::vector<float> local_piece_;
  std::vector<PageBuffer> taken_;  // By fragment; empty without a ticket.
};

}  // namespace diloco

#endif  // WORKER_SYNC_ANCHORS_H_
