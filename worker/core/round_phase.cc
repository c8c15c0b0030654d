#include "worker/core/round_phase.h"

#include <algorithm>

namespace diloco {

namespace {

// Returns whether the steps of an overlap may continue. They begin once every
// part's window has ended, and end when one part has had them all, or the last
// part is merged. A drain skips them.
bool IsOverlapping(const LocalState& local, const ViewInput& view) {
  const auto pending = std::ranges::find_if(local.fragments, IsTaken);
  if (pending == local.fragments.end() || !view.may_overlap ||
      view.leaving != Leaving::kNo)
    return false;
  const uint64_t round = pending->window.round;
  return std::ranges::equal(
      local.fragments, view.fragments,
      [&](const HeldFragment& part, const ViewInput::Fragment& seen) {
        const bool wanted = seen.lease.has_value() &&
                            seen.lease->round == round &&
                            !seen.lease->delivered;
        // A merged part holds only the overlap's steps, unlike one that never
        // began this round.
        if (!IsTaken(part))
          return part.window.round == 0 && !wanted &&
                 part.window.steps <= pending->ahead.steps;
        return part.window.round == round &&
               part.ahead.steps < part.window.overlap &&
               (part.state != SyncState::kDue || wanted);
      });
}

}  // namespace

RoundPhase PhaseOf(const LocalState& local, const ViewInput& view) {
  if (IsOverlapping(local, view)) return RoundPhase::kOverlapping;
  bool taken = false;
  bool unsent = false;
  bool same_round = true;
  bool uploading = false;
  for (size_t i = 0; i < local.fragments.size(); ++i) {
    const HeldFragment& part = local.fragments[i];
    const std::optional<LeaseView>& lease = view.fragments[i].lease;
    taken |= IsTaken(part);
    unsent |= !part.delivered() && lease.has_value() &&
              lease->round == part.window.round && !lease->delivered;
    uploading |= part.job == FragmentJob::kUpload;
    same_round &= part.window.round == local.fragments[0].window.round;
  }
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
