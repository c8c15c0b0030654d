#include "coordinator/core/round_wording.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/types/span.h"
#include "coordinator/core/leases.h"
#include "coordinator/core/stuck_workers.h"
#include "coordinator/core/text_pieces.h"

namespace diloco {
namespace {

std::string Figure(double seconds) {
  return absl::StrFormat("%.4g s", seconds);
}
std::string Figure(absl::Duration duration) {
  return Figure(absl::ToDoubleSeconds(duration));
}

std::string SilenceText(const RoundContext& round, const std::string& worker) {
  return absl::StrCat(
      "silent for ",
      absl::ToInt64Seconds(round.now - LastHeard(round.soft, worker)), " s");
}

// Returns "; title: a and b", or nothing without names.
std::string ListClause(const char* title,
                       const std::vector<std::string>& names) {
  return names.empty() ? "" : absl::StrCat("; ", title, ": ", NameList(names));
}

std::string SkipText(const RoundContext& round, const Eligibility::Skip& skip) {
  switch (skip.cause) {
    case Eligibility::Cause::kLost:
      return "lost";
    case Eligibility::Cause::kDraining:
      return "draining";
    case Eligibility::Cause::kSuspect:
      return "suspect: " + SilenceText(round, skip.worker);
    case Eligibility::Cause::kNoShare:
      return "without a share in data.mixture";
    case Eligibility::Cause::kWithoutText:
      return "still preparing its text";
    case Eligibility::Cause::kUnprobed:
      return "still timing its first steps";
    case Eligibility::Cause::kDownloading:
      return "still downloading the global model";
  }
  return "";
}

std::string StragglerText(const Straggler& straggler) {
  const Pace& pace = straggler.pace;
  if (!straggler.deadline.has_value()) {
    return absl::StrCat("at ", Figure(pace.step), " a step and ",
                        Figure(pace.Sync()),
                        " a sync it would hold the others up");
  }
  return absl::StrCat(
      "at ", Figure(pace.step), " a step it would finish its window in ",
      Figure(straggler.finish()),
      pace.evaluation > 0
          ? absl::StrCat(", ", Figure(pace.evaluation), " of it evaluating")
          : "",
      ", after the deadline of ", Figure(*straggler.deadline));
}

std::string TooFewWorkersText(const RoundContext& round) {
  const Eligibility eligibility = WhoIsEligible(round);
  std::string text =
      round.state.started
          ? "waiting for workers: none is ready"
          : absl::StrCat("waiting for workers: ", eligibility.workers.size(),
                         " of ", WorkersToOpen(round), " ready");
  for (const auto& skip :
       absl::MakeConstSpan(eligibility.skipped).subspan(0, kMostNamed))
    absl::StrAppend(&text, ", ", skip.worker, " is ", SkipText(round, skip));
  return text;
}

std::string BasisText(const Deadline& deadline) {
  switch (deadline.basis) {
    case Deadline::Basis::kFixed:
      return "sync.deadline";
    case Deadline::Basis::kSlowest:
      return "1.5 x the slowest predicted finish of " + Figure(deadline.finish);
    case Deadline::Basis::kMedian:
      return absl::StrCat("median predicted finish of ",
                          Figure(deadline.finish), " + 4 MAD of ",
                          Figure(deadline.deviation),
                          ", within 1.2 to 2 x the median");
    case Deadline::Basis::kNobodyMeasured:
      return "nobody is measured yet";
    case Deadline::Basis::kSomeUnmeasured:
      return "10 min while not every worker is measured";
    case Deadline::Basis::kEvaluationUnmeasured:
      return "10 min while no evaluation is complete";
  }
  return "";
}

// Says why the longest lease, of `steps` steps, is shorter than the interval.
std::string ShortRoundText(const RoundContext& round, const RoundOpened& opened,
                           uint32_t steps) {
  const uint32_t whole = StepsOfRound(round, opened.round);
  if (steps < whole &&
      StepsToEnd(round, opened.round, opened.leases.size()) < whole)
    return absl::StrCat(" instead of ", whole, " to end at train.tokens");
  if (whole >= IntervalOfRound(round, opened.round)) return "";
  return opened.round == round.of().first_round
             ? ", up to the fragment's offset"
             : ", to end with the first fragment";
}

std::string MissingText(const RoundContext& round, const std::string& name) {
  const OpenRound& open = round.open();
  if (const auto it = open.refused.find(name); it != open.refused.end())
    return it->second.screen == Screen::kContent
               ? "refused"
               : "refused: " + it->second.reason;
  const Membership membership = round.state.workers.at(name).membership;
  if (membership == Membership::kLost) return SilenceText(round, name);
  if (membership != Membership::kActive) return MembershipName(membership);
  if (open.committed.contains(name)) return "its update is discarded";
  if (IsSuspect(round.policy, round.soft, name, round.now))
    return SilenceText(round, name);
  if (!WasHeard(round.soft, name)) return "not heard from since the restart";
  if (!AwaitedPieces(round.policy, round.state, round.soft, name).empty())
    return "waiting for its text";
  return IsStuck(round.soft, name) ? "stuck" : "still at work";
}

std::string ExtensionText(const RoundContext& round,
                          const std::vector<std::string>& joiners) {
  std::vector<std::string> expected = WaitedFor(round.state, round.open());
  if (expected.empty()) expected = LateWorkers(round.state, round.open());
  return absl::StrCat("; waiting for ", NameList(expected),
                      joiners.empty() ? "" : ", now also " + NameList(joiners));
}

}  // namespace

std::string NameList(const std::vector<std::string>& names) {
  if (names.empty()) return "nobody";
  std::string text = names[0];
  for (size_t i = 1; i < names.size(); ++i) {
    absl::StrAppend(&text, i + 1 == names.size() ? " and " : ", ", names[i]);
  }
  return text;
}

std::string RoundName(const RoundContext& round, uint64_t number) {
  const bool apart = round.state.fragments.size() > round.state.parts;
  return absl::StrCat(
      "round ", number,
      apart ? absl::StrCat(" of fragment ", round.fragment) : "");
}

std::string HoldText(const RoundContext& round, Hold hold) {
  const std::string& pause = round.state.pause_reason;
  switch (hold) {
    case Hold::kNone:
      return "";
    case Hold::kFinished:
      return "finished: " + round.state.finish_reason;
    case Hold::kLastRoundOver:
      return "the last round is over";
    case Hold::kPaused:
      return pause.empty() ? "paused" : "paused: " + pause;
    case Hold::kOtherFragments:
      return "the round's other parts are still under way";
    case Hold::kNoRoom:
      return round.soft.no_room;
    case Hold::kSettingsChange:
      return "the settings were changed: waiting for the rounds that opened "
             "under the previous settings";
    case Hold::kTooFewWorkers:
      return TooFewWorkersText(round);
  }
  return "";
}

std::string DeadlineText(const Deadline& deadline) {
  std::string text = BasisText(deadline);
  if (deadline.raised_to_shortest)
    text += ", at least " + Figure(Deadline::kShortest);
  if (deadline.after_void_rounds > 1)
    absl::StrAppend(&text, ", ", deadline.after_void_rounds,
                    " times that after void rounds");
  if (deadline.from_overheads) text += ", measured from lease to commit";
  if (deadline.with_evaluation) text += ", evaluation included";
  for (const std::string& worker : deadline.lengthened_for)
    text += ", longer for " + worker;
  return text;
}

std::vector<RoundOpened::Skipped> SkippedTexts(const RoundContext& round,
                                               const Eligibility& eligibility,
                                               const RoundPlan& plan) {
  std::vector<RoundOpened::Skipped> texts;
  texts.reserve(eligibility.skipped.size() + plan.skipped.size());
  for (const Eligibility::Skip& skip : eligibility.skipped)
    texts.push_back({skip.worker, SkipText(round, skip)});
  for (const Straggler& straggler : plan.skipped)
    texts.push_back({straggler.assignment.worker, StragglerText(straggler)});
  return texts;
}

std::string OpenedText(const RoundContext& round, const RoundOpened& opened,
                       const Deadline& deadline) {
  const size_t workers = opened.leases.size();
  const size_t fragments = round.state.fragments.size();
  const uint32_t steps =
      std::ranges::max(opened.leases, {}, &Lease::steps).steps;
  std::string text =
      workers == 1 ? absl::StrCat("1 worker, ", steps, " steps")
                   : absl::StrCat(workers, " workers, ", steps, " steps each");
  text += ShortRoundText(round, opened, steps);
  for (const Lease& lease : opened.leases) {
    if (lease.steps == steps) continue;
    absl::StrAppend(
        &text, ", ", lease.worker, " ", lease.steps,
        lease.window_steps > 0 ? ", the rest of its window" : ", which fit");
    if (round.rules.aligns_finishes && round.policy.stagger &&
        lease.steps < fragments && steps >= fragments) {
      absl::StrAppend(&text, " but are fewer than the ", fragments,
                      " fragments: the others will wait for it");
    }
  }
  if (const uint32_t overlap =
          std::ranges::max(opened.leases, {}, &Lease::overlap).overlap)
    absl::StrAppend(&text, "; overlap ", overlap);
  absl::StrAppend(&text, "; deadline ", absl::ToDoubleSeconds(deadline.length),
                  " s: ", DeadlineText(deadline));
  for (const RoundOpened::Skipped& skipped : opened.skipped)
    absl::StrAppend(&text, "; without ", skipped.worker, ": ", skipped.reason);
  return text;
}

std::string MidRoundText(const MidRoundPlan& plan) {
  const uint32_t steps = plan.assignment.steps;
  if (plan.cause == MidRoundPlan::Cause::kJoins) {
    return absl::StrCat("comes in mid-round, ", steps, " of ", plan.interval,
                        " steps fit into the ", Figure(plan.time_left),
                        " left");
  }
  return absl::StrCat("continues its interval, ", steps, " of ", plan.interval,
                      " steps left, ", Figure(plan.pace.Finish(steps)), " at ",
                      Figure(plan.pace.step), " a step");
}

std::string VerdictText(const RoundContext& round,
                        const RoundVerdict& verdict) {
  using Cause = RoundVerdict::Cause;
  const size_t expected = round.open().leases.size() -
                          LateWorkers(round.state, round.open()).size();
  std::string count = absl::StrCat(UsableUpdates(round).size(), " of ",
                                   expected, " updates in");
  const std::string too_few =
      absl::StrCat(count, ", sync.min_updates is ", round.rules.min_updates);
  switch (verdict.cause) {
    case Cause::kNone:
    case Cause::kComplete:
      return count;
    case Cause::kDeadline:
      return "deadline, " + count;
    case Cause::kQuorum:
      return "quorum and grace, " + count;
    case Cause::kOnlyJoinersLeft:
      return too_few + ", and its workers are done or gone; it now waits for " +
             NameList(verdict.joiners);
    case Cause::kAllRejected:
      return "every update was refused";
    case Cause::kRejectedWorkerWaits:
      return "deadline, " + too_few +
             ", and a refused worker needs a new round";
    case Cause::kTooFewAtDeadline:
      return "deadline, " + too_few +
             (verdict.action == RoundVerdict::Action::kExtend
                  ? ExtensionText(round, verdict.joiners)
                  : "");
    case Cause::kStopped:
      return too_few + (IsStopping(round.state)
                            ? ", and the run is stopping"
                            : ", and the mixture has changed");
    case Cause::kScripted:
      return "as recorded";
  }
  return "";
}

std::string AbsenteesText(const RoundContext& round,
                          const RoundClosed& closed) {
  const OpenRound& open = round.open();
  std::vector<std::string> behind, missing;
  for (const RoundMember& member : closed.members) {
    const uint64_t base = open.committed.at(member.worker).value.base_version;
    if (base < open.base_version)
      behind.push_back(
          absl::StrCat(member.worker, " by ", open.base_version - base));
  }
  missing.reserve(closed.missing.size());
  for (const std::string& name : closed.missing)
    missing.push_back(absl::StrCat(name, " (", MissingText(round, name), ")"));
  return ListClause("on an older version", behind) +
         ListClause("missing", missing) +
         ListClause("still in their windows", LateWorkers(round.state, open));
}

}  // namespace diloco
