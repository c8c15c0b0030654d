// Repeats a take whose file was damaged (Anchors::TakeOptions::again).
#include "common/base/status_macros.h"
#include "worker/sync/anchors.h"

namespace diloco {

// A replica flattens only its own parameters, so the kept values take their
// place for a moment.
absl::StatusOr<Anchors::Ticket> Anchors::TakeAgain(uint32_t fragment,
                                                   TakeOptions options) {
  RETURN_IF_ERROR(Check(fragment, MergeMode::kMixTaken));
  Share& share = shares_[fragment];
  PageBuffer live(share.anchor.size());
  RETURN_IF_ERROR(CopyLocal(share.division, live.span()));
  RETURN_IF_ERROR(local_->WriteParts(share.division, Keep(share)));
  options.again = false;
  options.copy = options.keep = true;
  absl::StatusOr<Ticket> ticket = Anchors::Take(fragment, options);
  RETURN_IF_ERROR(local_->WriteParts(share.division, live.span()));
  return ticket;
}

}  // namespace diloco
