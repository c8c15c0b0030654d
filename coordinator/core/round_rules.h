// Derives the rules of rounds from the settings. Scheduling code asks for a
// rule, and never which keys were set. README.md follows one round through all
// the files of scheduling.
#ifndef COORDINATOR_CORE_ROUND_RULES_H_
#define COORDINATOR_CORE_ROUND_RULES_H_

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/types/span.h"
#include "coordinator/core/soft.h"

namespace diloco {

struct RoundRules {
  explicit RoundRules(const Policy& policy);

  // Returns `sync.quorum` as a count, or all workers without one. Not every
  // update counts towards it: see quorum.h.
  size_t QuorumOf(size_t workers) const;
  // Returns how many workers take all their steps before the last call. If
  // workers do not block, that is only the fastest, which would otherwise run
  // ahead of the others.
  size_t PaceSetters(size_t workers) const;
  // Returns the grace period of a quorum that took so long to arrive.
  absl::Duration GraceAfter(absl::Duration taken) const;
  // Returns the longest that a worker may take and still be similar to pace
  // setters that take `interval`. A similar worker keeps all its steps.
  absl::Duration SimilarUntil(absl::Duration interval) const;

  // A similar worker needs at most this share of an interval beyond the grace.
  static constexpr double kSimilar = 0.125;
  // Keeping pace hurries no worker, and leaves none out, to save less than
  // this.
  static constexpr absl::Duration kNegligibleWait = absl::Seconds(1);

  size_t min_updates;  // The updates that a round needs; at least 1.
  // The policy if the deadline passes with fewer than `min_updates`. If nobody
  // can still submit, `extend` leaves the round open until a worker joins.
  ShortRound short_round;
  std::optional<absl::Duration> fixed_deadline;
  bool has_quorum;
  // Workers stop training until they have a round's result (`merge: exact`).
  bool workers_block;
  // Work that misses its round counts in a later one (any `late` but `reject`).
  bool keeps_late_work;
  // Late work continues from its old version (`late: next` or `discount`).
  bool late_work_keeps_base;
  // Slower workers take fewer steps than the fastest (`steps: by_speed`).
  bool by_speed;
  // The fastest may also lose a few steps, so that all finish together.
  bool aligns_finishes;
  // Slower workers get the steps that fit into the pace setters' time. That
  // needs `late: carry`, and rounds that do not wait for the slowest. Under
  // `late: reject`, AssignSlow shortens their leases instead.
  bool fits_leases;
  // A new worker gets no lease until its probe has measured its speed.
  bool needs_probe;
  // No worker may slow the others down (`by_speed` with `interval: auto`). A
  // round does not wait for one that cannot keep pace, and makes a last call
  // when the fastest runs out of work.
  bool keeps_pace;

 private:
  uint32_t quorum_;
  double quorum_share_;
  absl::Duration grace_;
  double grace_share_;
};

// Holds a round of several parts as if each update had come in one piece.
struct WholeRound {
  OpenRound open;
  Soft::Round times;
  // Each worker's parts.
  std::map<std::string, std::vector<OfferedPart>> parts = {};
  // An update without an offer is predicted to be complete in time.
  bool awaits_parts = false;
};

// Holds all that scheduling reads, for one fragment at one instant.
struct RoundContext {
  const FragmentState& of() const { return state.fragments[fragment]; }
  const OpenRound& open() const { return whole ? whole->open : *of().open; }
  const Soft::Round& times() const {
    return whole ? whole->times : soft.rounds[fragment];
  }
  // Returns the fragments that share their rounds with this one, itself
  // included.
  absl::Span<const FragmentState> parts() const {
    return {&state.fragments[fragment - fragment % state.parts], state.parts};
  }
  // Returns the highest round number that those fragments have used.
  uint64_t last_round() const;
  // Returns the mean of their aggregated tokens.
  uint64_t tokens() const;

  const Policy& policy;
  const State& state;
  const Soft& soft;
  uint32_t fragment;
  Instant now;
  RoundRules rules = RoundRules(policy);
  std::shared_ptr<WholeRound> whole = nullptr;  // See WithWholeUpdates.
};

}  // namespace diloco

#endif  // COORDINATOR_CORE_ROUND_RULES_H_
