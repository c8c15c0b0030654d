// Carries the decisions on a round over to its parts (parts.h).
#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "coordinator/core/deadline.h"
#include "coordinator/core/decide.h"
#include "coordinator/core/eligibility.h"
#include "coordinator/core/pace.h"
#include "coordinator/core/parts.h"
#include "coordinator/core/round_closing.h"
#include "coordinator/core/step_share.h"
#include "coordinator/core/turns.h"

namespace diloco {
namespace {

// Returns whether the worker has reported, since a part of its update arrived,
// that it is not in this round. It then waits for that part's result.
bool HasLostItsUpdate(const RoundContext& round, const std::string& worker) {
  for (uint32_t f = 0; f < round.open().parts; ++f) {
    const WindowReport* const report = NewestReport(round.soft, f, worker);
    if (report == nullptr || report->round == round.open().round ||
        !round.state.fragments[f].open.value().committed.contains(worker))
      continue;
    const auto& arrivals = round.soft.rounds[f].arrivals;
    if (!arrivals.contains(worker) ||
        arrivals.at(worker) < round.soft.workers.at(worker).windows_at)
      return true;
  }
  return false;
}

// Returns why a released round stops waiting for a member's part, or null.
const char* CauseToDrop(const RoundContext& part, const std::string& worker,
                        size_t arrived, bool overdue) {
  const Membership membership = part.state.workers.at(worker).membership;
  if (membership == Membership::kEvicted) return "it was evicted";
  if (part.open().committed.contains(worker)) return nullptr;
  if (part.open().refused.contains(worker)) return "a part was refused";
  // While nobody else has the part or could train, the member may yet return.
  if (arrived == 0 && ActiveWorkers(part.state) == 0 &&
      !part.state.stop_after_round.has_value())
    return nullptr;
  if (membership == Membership::kLost) return "it was lost";
  if (membership == Membership::kLeft) return "it left";
  if (part.rules.has_quorum &&
      arrived >= std::max(part.rules.QuorumOf(part.open().leases.size()),
                          part.rules.min_updates) &&
      IsSuspect(part.policy, part.soft, worker, part.now))
    return "it is silent, and the quorum is in";
  return overdue ? "it is overdue" : nullptr;
}

void DropFailedMembers(Draft& draft, const RoundContext& part) {
  std::vector<std::pair<std::string, const char*>> failed;
  const size_t arrived = UsableUpdates(part).size();
  const bool overdue = DeadlineLeft(part) <= absl::ZeroDuration();
  for (const RoundMember& member : part.state.released.value().members) {
    if (const char* cause = CauseToDrop(part, member.worker, arrived, overdue))
      failed.emplace_back(member.worker, cause);
  }
  for (const auto& [worker, cause] : failed) {
    Withdraw(draft, worker, cause);
    if (const UpdateRefused* refused = RefusalOfAnyPart(part.state, worker))
      RefuseAllParts(draft, *refused);
  }
}

void ClosePart(Draft& draft, const RoundContext& part) {
  RoundClosed closed = part.state.released.value();
  closed.fragment = part.fragment;
  closed.duration =
      absl::Trunc(part.now - part.times().started_at, absl::Milliseconds(1));
  closed.sources.clear();
  for (RoundMember& member : closed.members) {
    const std::optional<UpdateNorm> norm = member.norm_of_all;
    member = MemberOf(part, part.open(), member.worker);
    member.norm_of_all = norm;
  }
  if (!closed.incomplete.empty())
    closed.step.share =
        StepShare(part.state, part.soft, part.open(), closed.members);
  for (const IncompleteMember& member : closed.incomplete)
    absl::StrAppend(&closed.reason, "; ", member.Text());
  if (part.fragment + 1 == part.open().parts) SayClosed(draft, part, closed);
  WarnOfCuts(draft, part, closed);
  draft.Add(std::move(closed));
}

}  // namespace

void RepairParts(Draft& draft) {
  const State& state = draft.state();
  if (state.fragments.empty()) return;
  const std::optional<OpenRound>& first = state.fragments[0].open;
  if (!first.has_value()) return;
  for (uint32_t f = 1; f < first->parts; ++f) {
    const std::optional<OpenRound>& part = state.fragments[f].open;
    if (part.has_value() && part->leases.size() == first->leases.size())
      continue;
    std::vector<Lease> awaited, late;
    for (const auto& [name, lease] : first->leases) {
      if (!part.has_value() || !part->leases.contains(name))
        (first->late.contains(name) ? late : awaited).push_back(lease);
    }
    constexpr char kReason[] = "as in the round's first part";
    if (!part.has_value()) {
      draft.Add(RoundOpened{f, first->round, state.fragments[f].version,
                            awaited, /*skipped=*/{}, first->deadline,
                            first->reason, first->parts});
    } else if (!awaited.empty()) {
      draft.Add(RoundExtended{f, first->round, awaited, kReason});
    }
    for (const Lease& lease : late)
      draft.Add(LeaseAdded{f, first->round, lease, kReason});
  }
}

void Withdraw(Draft& draft, const std::string& worker, const char* cause) {
  const uint64_t round = draft.state().fragments[0].last_round;
  draft.Say(absl::StrCat("round ", round, " gives up the upload of worker ",
                         worker, ": ", cause));
  draft.Add(UpdateWithdrawn{round, worker, cause});
}

void WithdrawLostUpdates(Draft& draft, const RoundContext& round) {
  for (const auto& [name, lease] : round.of().open.value().leases) {
    if (IsPartlyUploaded(round.state, name) && HasLostItsUpdate(round, name))
      Withdraw(draft, name, "it no longer has the other parts");
  }
}

void RefuseAllParts(Draft& draft, UpdateRefused refused) {
  for (uint32_t f = 0; f < draft.state().fragments.size(); ++f) {
    const std::optional<OpenRound>& open = draft.state().fragments[f].open;
    if (!open.has_value() || open->refused.contains(refused.worker)) continue;
    const auto arrived = open->committed.find(refused.worker);
    refused.fragment = f;
    refused.digest = arrived == open->committed.end()
                         ? Digest()
                         : arrived->second.value.digest;
    draft.Add(refused);
  }
}

void PrepareRelease(Draft& draft, const RoundContext& round,
                    RoundClosed& closed) {
  for (RoundMember& member : closed.members) {
    const UpdateNorm norm = member.norm;
    member = MemberOf(round, round.of().open.value(), member.worker);
    member.norm_of_all = norm;
    member.parts = round.whole->parts.at(member.worker);
  }
  for (const auto& [name, lease] : round.open().leases) {
    if (std::ranges::count(closed.members, name, &RoundMember::worker) > 0)
      continue;
    if (const UpdateRefused* refused = RefusalOfAnyPart(round.state, name)) {
      RefuseAllParts(draft, *refused);
    } else if (IsPartlyUploaded(round.state, name)) {
      Withdraw(draft, name, "the round closes before its last part");
    }
  }
}

void CloseDueParts(Draft& draft) {
  const State& state = draft.state();
  for (uint32_t f = 1; state.released.has_value(); ++f) {
    if (!state.fragments[f].open.has_value()) continue;
    const RoundContext part = draft.round(f);
    DropFailedMembers(draft, part);
    for (const RoundMember& member : state.released->members) {
      if (!part.open().committed.contains(member.worker)) return;
    }
    ClosePart(draft, part);
  }
}

std::optional<UpdateRefused> CheckAgainstOffer(
    const Policy& policy, const State& state,
    const UpdateVerifiedEvent& event) {
  if (!state.released.has_value()) return std::nullopt;
  // JudgeUpload has turned away the parts of all other workers.
  const RoundMember& member = *std::ranges::find(
      state.released->members, event.worker, &RoundMember::worker);
  const OfferedPart& offered = member.parts[event.fragment];
  const bool forecast = offered.digest == Digest();
  const std::string mismatch =
      forecast ? ForecastMismatch(policy, state, member, event.norm)
               : OfferMismatch(offered, {event.value.digest, event.norm});
  if (mismatch.empty()) return std::nullopt;
  return UpdateRefused{
      event.fragment, event.round, event.worker, event.value.digest,
      absl::StrCat(
          "part ", event.fragment + 1, " of ", member.parts.size(),
          forecast ? " " : " is not the one that it offered: ", mismatch)};
}

}  // namespace diloco
