#include "coordinator/core/round_rules.h"

#include <algorithm>
#include <cmath>

#include "coordinator/core/overlap.h"

namespace diloco {

RoundRules::RoundRules(const Policy& policy)
    : min_updates(std::max<size_t>(1, policy.min_updates)),
      short_round(policy.short_round),
      fixed_deadline(policy.deadline),
      has_quorum(policy.quorum > 0 || policy.quorum_share > 0),
      workers_block(policy.merge == MergeMode::kExact),
      keeps_late_work(CountsWhenLate(policy.late)),
      late_work_keeps_base(KeepsOldBase(policy.late)),
      by_speed(policy.steps_by_speed),
      aligns_finishes(by_speed && workers_block),
      fits_leases(policy.late == LatePolicy::kCarry &&
                  (has_quorum || !workers_block)),
      needs_probe(by_speed && policy.join_probe),
      keeps_pace(by_speed && policy.interval_auto && !has_quorum &&
                 keeps_late_work && LargestOverlap(policy) > 0),
      quorum_(policy.quorum),
      quorum_share_(policy.quorum_share),
      grace_(policy.grace),
      grace_share_(policy.grace_share) {}

size_t RoundRules::QuorumOf(size_t workers) const {
  if (!has_quorum) return workers;
  if (quorum_ > 0) return std::min<size_t>(quorum_, workers);
  return static_cast<size_t>(
      std::ceil(quorum_share_ * static_cast<double>(workers) - 1e-9));
}

size_t RoundRules::PaceSetters(size_t workers) const {
  return workers_block ? std::max(QuorumOf(workers), min_updates) : 1;
}

absl::Duration RoundRules::GraceAfter(absl::Duration taken) const {
  return grace_ + grace_share_ * taken;
}

absl::Duration RoundRules::SimilarUntil(absl::Duration interval) const {
  return interval + GraceAfter(interval) + kSimilar * interval;
}

uint64_t RoundContext::last_round() const {
  uint64_t last = 0;
  for (const FragmentState& part : parts())
    last = std::max(last, part.last_round);
  return last;
}

uint64_t RoundContext::tokens() const {
  uint64_t sum = 0;
  for (const FragmentState& part : parts()) sum += part.folded_tokens;
  return sum / state.parts;
}

}  // namespace diloco
