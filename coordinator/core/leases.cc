#include "coordinator/core/leases.h"

#include <algorithm>

#include "common/model/fragments.h"
#include "common/protocol/progress.h"
#include "coordinator/core/overlap.h"
#include "coordinator/core/parts.h"

namespace diloco {
namespace {

// Returns the tokens by which the worker's last overlap exceeds the lease.
uint64_t OverlapBeyond(const RoundContext& round, const Lease& lease) {
  const uint64_t steps = round.of().WindowOf(lease.worker).overlapped_steps;
  return (steps - std::min<uint64_t>(steps, lease.steps)) *
         round.policy.batch_tokens;
}

// A lease allows for the part in which its worker carries the most, but the run
// counts the mean over the parts.
uint64_t TokensOfLease(const RoundContext& round, const Lease& lease) {
  if (round.state.parts == 1 || lease.carried_tokens == 0) return lease.tokens;
  uint64_t carried = 0;
  for (const FragmentState& part : round.parts())
    carried += std::min(lease.carried_tokens,
                        part.WindowOf(lease.worker).carried_tokens +
                            OverlapBeyond(round, lease));
  return lease.tokens - lease.carried_tokens + carried / round.state.parts;
}

// Returns the fragment's tokens once the open round, if there is one, has the
// updates that it waits for.
uint64_t TokensExpected(const RoundContext& round) {
  uint64_t tokens = round.tokens();
  if (!round.of().open.has_value()) return tokens;
  for (const auto& [name, lease] : round.open().leases) {
    if (round.open().late.contains(name)) continue;
    // A lease allows more than is expected where little is known of the worker.
    const uint64_t interval = lease.window_steps * round.policy.batch_tokens;
    const uint64_t leased = TokensOfLease(round, lease);
    tokens += lease.window_steps == 0 ? leased : std::min(leased, interval);
  }
  return tokens;
}

Lease LeaseOf(const RoundContext& round, const Assignment& assignment) {
  const uint64_t per_step = std::max<uint64_t>(1, round.policy.batch_tokens);
  Lease lease;
  lease.worker = assignment.worker;
  lease.steps = assignment.steps;
  lease.window_steps = assignment.window_steps;
  // An incomplete member carries work in only some of the parts.
  for (const FragmentState& part : round.parts()) {
    if (!round.rules.keeps_late_work) break;
    lease.carried_tokens = std::max(lease.carried_tokens,
                                    part.WindowOf(lease.worker).carried_tokens);
  }
  if (lease.window_steps > 0) {
    // The leases that a straggler has missed overlap, so their sum is too high.
    const uint64_t most =
        per_step * (round.of().WindowOf(lease.worker).overlapped_steps +
                    lease.window_steps + assignment.held);
    lease.carried_tokens = std::min(lease.carried_tokens, most);
  }
  lease.carried_tokens += OverlapBeyond(round, lease);
  lease.tokens = lease.steps * per_step + lease.carried_tokens;
  return lease;
}

uint64_t TokensAfter(const RoundContext& round, uint64_t tokens) {
  const uint64_t all = round.policy.train_tokens;
  return all - std::min(all, tokens);
}

// Returns the position in the schedule (common/protocol/progress.h).
double ProgressAt(const RoundContext& round, uint64_t tokens) {
  const SettingsState& settings = round.state.settings;
  const uint64_t from = settings.schedule_from, to = round.policy.train_tokens;
  const double begin = kProgressPerSchedule * settings.schedule_restarts;
  if (tokens >= to) return begin + 1;
  if (tokens <= from) return begin;
  return begin +
         static_cast<double>(tokens - from) / static_cast<double>(to - from);
}

// Lets the lease reach the position of `expected` tokens in `steps` steps. It
// never begins before a position that its worker has reached.
void SetProgress(const RoundContext& round, uint64_t expected, uint32_t steps,
                 Lease& lease) {
  const double reached = std::max(
      {ProgressAt(round, round.tokens()), round.state.settings.progress_floor,
       round.of().WindowOf(lease.worker).progress_reached});
  lease.progress =
      std::min(ProgressAt(round, round.policy.train_tokens), reached);
  steps = std::max<uint64_t>(
      steps, round.of().WindowOf(lease.worker).overlapped_steps);
  lease.progress_step =
      std::max(0.0, ProgressAt(round, expected) - lease.progress) / steps;
}

}  // namespace

uint32_t IntervalOfRound(const Policy& policy, uint64_t round) {
  if (round <= policy.rounds_first && policy.interval_first > 0) {
    return policy.interval_first;
  }
  return std::max<uint32_t>(1, policy.interval);
}

uint32_t IntervalOfRound(const RoundContext& round, uint64_t number) {
  return IntervalOfRound(round.policy,
                         number - std::min(number, round.of().undone_rounds));
}

uint32_t StepsOfRound(const RoundContext& round, uint64_t number) {
  const uint32_t interval = IntervalOfRound(round, number);
  const auto fragments = static_cast<uint32_t>(round.state.fragments.size());
  if (fragments == 1 || !round.policy.stagger) return interval;
  const uint32_t first = FirstDueStep(round.fragment, fragments, interval);
  if (number == round.of().first_round) return first;
  const std::optional<uint64_t>& stop = round.state.stop_after_round;
  return stop && number > *stop && first < interval ? interval - first
                                                    : interval;
}

uint64_t TokensLeft(const RoundContext& round) {
  return TokensAfter(round, round.tokens());
}

uint32_t StepsToEnd(const RoundContext& round, uint64_t number,
                    uint64_t workers) {
  const uint64_t left = TokensLeft(round);
  const uint64_t per_step = std::max<uint64_t>(
      1, workers * std::max<uint64_t>(1, round.policy.batch_tokens));
  const uint64_t needed = left / per_step + (left % per_step != 0 ? 1 : 0);
  return static_cast<uint32_t>(std::clamp<uint64_t>(
      needed, 1, std::max(1U, StepsOfRound(round, number))));
}

bool StopsWith(const RoundContext& round, uint64_t number) {
  // When the first fragment ends its last round, the staggered others are in
  // the middle of the next.
  const uint64_t ahead = round.policy.stagger && round.fragment > 0 ? 1 : 0;
  const std::optional<uint64_t>& stop = round.state.stop_after_round;
  return stop && number >= *stop + ahead;
}

bool IsStopping(const State& state) {
  return std::ranges::any_of(state.fragments, [&](const FragmentState& of) {
    return of.last_round >= state.stop_after_round.value_or(UINT64_MAX);
  });
}

bool IsLastRound(const RoundContext& round) {
  return StopsWith(round, round.open().round) ||
         TokensExpected(round) >= round.policy.train_tokens;
}

bool RoundsOver(const RoundContext& round) {
  return round.state.finished || TokensLeft(round) == 0 ||
         StopsWith(round, round.last_round()) ||
         (IsStopping(round.state) && ActiveWorkers(round.state) == 0);
}

bool AllRoundsDone(RoundContext round) {
  const size_t fragments = round.state.fragments.size();
  for (round.fragment = 0; round.fragment < fragments; ++round.fragment) {
    if (round.of().open || round.of().folding || !RoundsOver(round))
      return false;
  }
  return fragments > 0;
}

std::vector<Lease> MakeLeases(const RoundContext& round,
                              const std::vector<Assignment>& assignments) {
  std::vector<Lease> leases;
  uint64_t expected = TokensExpected(round);
  for (const Assignment& assignment : assignments) {
    leases.push_back(LeaseOf(round, assignment));
    expected += TokensOfLease(round, leases.back());
  }
  for (Lease& lease : leases) SetProgress(round, expected, lease.steps, lease);
  AssignOverlap(round, TokensAfter(round, expected), absl::MakeSpan(leases));
  return leases;
}

Lease MidRoundLease(const RoundContext& round, const Assignment& assignment) {
  Lease lease = LeaseOf(round, assignment);
  SetProgress(round, TokensExpected(round),
              assignment.in_round > 0 ? assignment.in_round : lease.steps,
              lease);
  // A straggler is behind the rounds already.
  if (lease.window_steps > 0) return lease;
  AssignOverlap(round, TokensAfter(round, TokensExpected(round) + lease.tokens),
                {&lease, 1});
  return lease;
}

}  // namespace diloco
