// Error feedback of a worker's fragment: what the encoding of one update lost
// is part of the next. Kept in the checkpoint, so that a restart goes on bit
// for bit.
//
//   const PartEncoding encoding = residual.Begin(wanted, elements, rounding);
//   ... encode and upload ...
//   residual.Accepted();                // or, each when it is known:
//   residual.NotCounted();              // too late, or refused
//   residual.Lost();                    // nobody knows
//
// Until then both are kept, the residual before the update and the one after
// it: a damaged update file is encoded again from the former to the same bytes.
#ifndef WORKER_SYNC_RESIDUAL_H_
#define WORKER_SYNC_RESIDUAL_H_

#include <string>
#include <utility>
#include <vector>

#include "absl/strings/string_view.h"
#include "common/base/page_buffer.h"
#include "common/tensor/part_file.h"

namespace diloco {

// One thread at a time.
class Residual {
 public:
  // For an update of `elements` values. The spans point into this object. When
  // error feedback is not `wanted` any more, what is left from earlier updates
  // goes into this one, and what its encoding loses is lost.
  PartEncoding Begin(bool wanted, size_t elements, Rounding rounding);

  void Accepted();
  // As if the update had never been encoded. Late work is encoded again with
  // what comes after it. Refused work is not sent again: added to the next
  // update it would have that one refused as well, and so on.
  void NotCounted();
  // Nothing when no update is under way. Else drops everything: the residual
  // may have been sent with it, and is not to be sent twice.
  void Lost();
  // Drops what earlier updates have lost from that element on.
  void DropFrom(size_t first);
  // Gives up what earlier updates have lost, times `kept`. Empty if there is
  // nothing. No update may be pending.
  PageBuffer Release(float kept);
  // Of another lineage.
  void Clear();
  // An update is under way whose fate decides what the residual is.
  bool pending() const { return !after_.empty(); }

  // Returns up to two buffers for a checkpoint, named after the fragment.
  using Buffers = std::vector<std::pair<std::string, absl::Span<const float>>>;
  Buffers Export(uint32_t fragment) const;
  // Returns the memory of one of those buffers, for the caller to fill.
  absl::Span<float> Import(uint32_t fragment, absl::string_view name,
                           size_t elements);
  // Returns whether `name` is that of one of the fragment's buffers.
  static bool BelongsTo(uint32_t fragment, absl::string_view name);
  // Of any fragment.
  static bool IsResidual(absl::string_view name);

 private:
  // Their pages are first touched by whoever encodes, not by Begin.
  PageBuffer before_;  // Empty: all zero.
  PageBuffer after_;   // Empty: no update under way, or not wanted.
};

}  // namespace diloco

#endif  // WORKER_SYNC_RESIDUAL_H_
