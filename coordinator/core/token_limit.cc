#include "coordinator/core/token_limit.h"

#include <algorithm>

namespace diloco {
namespace {

// Staggered fragments get their leases at different times. A worker may so have
// trained under another fragment's lease before it got this fragment's.
uint64_t StepsUnderOtherLeases(const RoundContext& round,
                               const std::string& worker) {
  const State& state = round.state;
  if (state.fragments.size() <= state.parts) return 0;
  uint64_t max_steps = 0;
  for (uint32_t f = 0; f < state.fragments.size(); ++f) {
    if (f == round.fragment) continue;
    const FragmentState& other = state.fragments[f];
    uint64_t steps = other.WindowOf(worker).account.steps;
    if (other.open.has_value() && other.open->leases.contains(worker))
      steps += other.open->leases.at(worker).steps;
    max_steps = std::max(max_steps, steps);
  }
  return max_steps;
}

}  // namespace

void AccountForRound(const State& state, FragmentState& fragment) {
  const OpenRound& open = fragment.open.value();
  for (const auto& [name, lease] : open.leases) {
    LeaseAccount& account = fragment.windows[name].account;
    ++account.missed;
    if (open.committed.contains(name) || open.refused.contains(name))
      account = {};
    account.steps += uint64_t{lease.steps} + lease.overlap;
    account.max_batch = std::max(
        account.max_batch, (lease.tokens - lease.carried_tokens) / lease.steps);
  }
  // A step under another fragment's lease trains this fragment too.
  for (const auto& [name, worker] : state.workers) {
    if (state.fragments.size() > state.parts && !open.leases.contains(name) &&
        worker.membership == Membership::kActive)
      fragment.windows[name].account.steps += open.steps;
  }
}

uint64_t TokenLimit(const RoundContext& round, const Lease& lease,
                    const UpdateValue& update) {
  const LeaseAccount account = round.of().WindowOf(lease.worker).account;
  const uint64_t batch = round.policy.batch_tokens;
  uint64_t steps = account.steps + lease.steps + lease.overlap;
  steps += StepsUnderOtherLeases(round, lease.worker);
  // No lease states a fixed overlap, or the steps before a merge that slips.
  steps += (account.missed + 2) * round.policy.overlap;
  if (!round.rules.workers_block) steps *= 2;
  steps = std::min<uint64_t>(steps, update.steps);
  // A Python loop's steps may exceed the batch, so any update may claim the
  // forecast and an overlap for each lease.
  const uint64_t leases = round.rules.keeps_late_work ? account.missed + 1 : 1;
  return std::max(steps * std::max(account.max_batch, batch),
                  lease.tokens + leases * lease.overlap * batch);
}

}  // namespace diloco
