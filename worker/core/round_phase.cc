#include "worker/core/round_phase.h"

#include <algorithm>

namespace diloco {

RoundPhase PhaseOf(const LocalState& local, const ViewInput& view) {
  bool taken = false;
  bool unsent = false;
  bool same_round = true;
  bool uploading = false;
  // The overlap begins once the whole pseudo-gradient is taken. It ends for all
  // parts as soon as one has had its steps or is merged. A drain skips it.
  bool overlaps = view.may_overlap && view.leaving == Leaving::kNo;
  for (size_t i = 0; i < local.fragments.size(); ++i) {
    const HeldFragment& part = local.fragments[i];
    const std::optional<LeaseView>& lease = view.fragments[i].lease;
    taken |= IsTaken(part);
    unsent |= !part.delivered() && lease.has_value() &&
              lease->round == part.window.round && !lease->delivered;
    uploading |= part.job == FragmentJob::kUpload;
    overlaps &= IsTaken(part) && part.ahead.steps < part.window.overlap;
    same_round &= part.window.round == local.fragments[0].window.round;
  }
  if (same_round && overlaps) return RoundPhase::kOverlapping;
  if (uploading || (same_round && taken && unsent))
    return RoundPhase::kSubmitting;
  return taken ? RoundPhase::kMerging : RoundPhase::kTraining;
}

bool AllPartsHaveSteps(const LocalState& local, const ViewInput& view) {
  return std::ranges::equal(
      local.fragments, view.fragments,
      [](const HeldFragment& part, const ViewInput::Fragment& seen) {
        // A replay has no due steps, and takes each part where its record does.
        if (!seen.lease || seen.lease->delivered || seen.lease->due_step == 0)
          return true;
        const bool sent_before =
            part.window.round != seen.lease->round &&
            (part.delivered() || part.job == FragmentJob::kUpload);
        return (sent_before ? part.ahead : part.window).steps > 0;
      });
}

}  // namespace diloco
