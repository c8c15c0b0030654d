#include "coordinator/core/round_closing.h"

#include <algorithm>

#include "coordinator/core/eligibility.h"
#include "coordinator/core/leases.h"
#include "coordinator/core/quorum.h"
#include "coordinator/core/screen.h"
#include "coordinator/core/stuck_workers.h"
#include "coordinator/core/text_pieces.h"
#include "coordinator/core/token_limit.h"

namespace diloco {
namespace {

// Weights are exact in tokens, and fine enough where each update weighs 1.
constexpr double kDiscountUnit = 1024;
// A limit that keeps the sum of a round's weights from overflowing.
constexpr uint64_t kMaxReportedTokens = uint64_t{1} << 36;

// Returns weight / (1 + discount x staleness), in units that are the same for
// all members.
uint64_t WeightOf(const Policy& policy, uint64_t tokens, uint64_t staleness) {
  const uint64_t weight = policy.weighting == Weighting::kUniform ? 1 : tokens;
  if (policy.late != LatePolicy::kDiscount) return weight;
  const double discounted =
      kDiscountUnit * static_cast<double>(weight) /
      (1 + policy.discount * static_cast<double>(staleness));
  return std::max<uint64_t>(1, static_cast<uint64_t>(discounted));
}

bool HasEnoughUpdates(const RoundContext& round) {
  return UsableUpdates(round).size() >= round.rules.min_updates;
}

// A stop and new weights take effect after the round, which must therefore end
// without the workers that cannot get their text.
bool GivesUpOnText(const RoundContext& round) {
  if (!IsStopping(round.state) && !MixtureIsChanging(round.state)) return false;
  std::vector<std::string> expected = WaitedFor(round.state, round.open());
  if (expected.empty()) expected = LateWorkers(round.state, round.open());
  return !expected.empty() &&
         std::ranges::all_of(expected, [&](const std::string& name) {
           return IsStarved(round.policy, round.state, round.soft, name);
         });
}

RoundVerdict JudgeFullRound(const RoundContext& round, bool past_deadline) {
  using enum RoundVerdict::Action;
  using enum RoundVerdict::Cause;
  const std::vector<std::string> waited = WaitedFor(round.state, round.open());
  if (waited.empty() || AllPassedOver(round.soft, waited) ||
      GivesUpOnText(round))
    return {kAggregate, kComplete};
  if (past_deadline) return {kAggregate, kDeadline};
  if (QuorumCloses(round)) return {kAggregate, kQuorum};
  return {kWait};
}

RoundVerdict JudgeShortRound(const RoundContext& round, bool past_deadline) {
  using enum RoundVerdict::Action;
  using enum RoundVerdict::Cause;
  const State& state = round.state;
  const bool awaits = !WaitedFor(state, round.open()).empty();
  const bool expects = awaits || !LateWorkers(state, round.open()).empty();
  const bool empty = UsableUpdates(round).empty();
  const bool rejected_waits =
      std::ranges::any_of(round.open().refused, [&](const auto& entry) {
        return state.workers.at(entry.first).membership == Membership::kActive;
      });
  const std::vector<std::string> joiners = Joiners(round);

  if (!awaits && !joiners.empty()) return {kExtend, kOnlyJoinersLeft, joiners};
  if (!expects && rejected_waits && empty) return {kVoid, kAllRejected};
  const bool folds = round.rules.short_round == ShortRound::kFold;
  if ((!expects && IsStopping(state)) || GivesUpOnText(round))
    return {folds ? kAggregate : kVoid, kStopped};
  if (!past_deadline) return {kWait};
  if (folds) return {kAggregate, kTooFewAtDeadline};
  if (round.rules.short_round == ShortRound::kVoid)
    return {kVoid, kTooFewAtDeadline};
  // With several fragments, the expected workers may be waiting for another
  // fragment's round, which in turn waits for the rejected worker.
  if (rejected_waits &&
      (!expects ||
       (empty && state.fragments.size() > std::max(1U, round.open().parts))))
    return {kVoid, kRejectedWorkerWaits};
  // The round stays as it is until a worker arrives.
  if (!expects) return {kWait};
  return {kExtend, kTooFewAtDeadline, joiners};
}

}  // namespace

std::vector<const UpdateCommitted*> UsableUpdates(const RoundContext& round) {
  std::vector<const UpdateCommitted*> usable;
  for (const auto& [name, update] : round.open().committed) {
    if (round.state.workers.at(name).membership != Membership::kEvicted)
      usable.push_back(&update);
  }
  return usable;
}

const RoundScript::Round* Scripted(const RoundContext& round) {
  if (round.policy.script == nullptr) return nullptr;
  const FragmentState& of = round.of();
  if (of.open && of.open->parts > 0) return nullptr;
  const RoundScript::Round* const found = round.policy.script->Find(
      round.fragment, of.open ? of.open->round : of.last_round + 1);
  const uint64_t base = of.open ? of.open->base_version : of.version;
  return found != nullptr && found->opened.base_version == base ? found
                                                                : nullptr;
}

uint64_t ClaimedTokens(const Policy& policy, const UpdateCommitted& update) {
  // Each step then advances the run by one batch, whatever its worker reports.
  return policy.weighting == Weighting::kReported
             ? update.value.steps * policy.batch_tokens
             : update.value.tokens;
}

RoundMember MemberOf(const RoundContext& round, const OpenRound& open,
                     const std::string& worker) {
  const Policy& policy = round.policy;
  const UpdateCommitted& update = open.committed.at(worker);
  const Lease& lease = open.leases.at(worker);
  uint64_t allowed = TokenLimit(round, lease, update.value);
  // The release that recorded a replay's run may have had a tighter limit.
  const RoundScript::Round* const script = Scripted(round);
  if (script != nullptr && script->members.contains(worker))
    allowed = script->members.at(worker);
  const uint64_t tokens = std::min(ClaimedTokens(policy, update), allowed);
  uint64_t weighed = tokens;
  if (policy.weighting == Weighting::kReported) {
    weighed = std::min(update.value.tokens, kMaxReportedTokens);
  } else if (policy.weighting == Weighting::kNormalised && policy.text &&
             !round.state.workers.at(worker).stages.empty()) {
    // A slow site's update is short already, and no other site has its text.
    weighed = std::max(tokens, open.steps * policy.batch_tokens);
  }
  return {.worker = worker,
          .weight = WeightOf(policy, weighed,
                             open.base_version - update.value.base_version),
          .digest = update.value.digest,
          .tokens = tokens,
          .norm = NormOf(round, lease, update)};
}

bool HasWaitedEnough(const RoundContext& round, bool past_deadline) {
  if (round.whole != nullptr && round.whole->awaits_parts) return false;
  const std::vector<std::string> waited = WaitedFor(round.state, round.open());
  return waited.empty() || past_deadline || GivesUpOnText(round) ||
         (AllPassedOver(round.soft, waited) && HasEnoughUpdates(round)) ||
         QuorumCloses(round);
}

RoundVerdict JudgeRound(const RoundContext& round, bool past_deadline) {
  return HasEnoughUpdates(round) ? JudgeFullRound(round, past_deadline)
                                 : JudgeShortRound(round, past_deadline);
}

}  // namespace diloco
