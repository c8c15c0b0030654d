// Decides whether a round may open, who takes part, and whom it waits for.
#ifndef COORDINATOR_CORE_ELIGIBILITY_H_
#define COORDINATOR_CORE_ELIGIBILITY_H_

#include <string>
#include <vector>

#include "coordinator/core/round_rules.h"

namespace diloco {

// Returns whether this process has heard from the worker since it started.
bool WasHeard(const Soft& soft, const std::string& worker);
// Returns whether the worker has been silent for `suspect_after`. One that this
// process has never heard has all of join.lease to find it.
bool IsSuspect(const Policy& policy, const Soft& soft,
               const std::string& worker, Instant now);

// Returns whether the worker is downloading the results of several rounds that
// have passed without it.
bool IsCatchingUp(const RoundContext& round, const std::string& worker);

struct Eligibility {
  enum class Cause {
    kLost,
    kDraining,
    kSuspect,
    kNoShare,
    kWithoutText,
    kUnprobed,
    kDownloading
  };
  struct Skip {
    std::string worker;
    Cause cause;
  };
  std::vector<std::string> workers;  // These are in name order.
  std::vector<Skip> skipped;         // These are the other active or lost ones.
};
Eligibility WhoIsEligible(const RoundContext& round);

// Says why a fragment that is between rounds opens none.
enum class Hold {
  kNone,
  kFinished,
  kLastRoundOver,
  kPaused,
  kOtherFragments,
  kNoRoom,
  kSettingsChange,
  kTooFewWorkers
};
Hold WhatHoldsRound(const RoundContext& round);
// Returns how many eligible workers a round needs to open.
size_t WorkersToOpen(const RoundContext& round);

// Returns the active workers that got a lease when the round opened or was
// extended, and whose update is neither accepted nor rejected, in name order.
std::vector<std::string> WaitedFor(const State& state, const OpenRound& open);
// Returns such workers that got their lease in mid-round. The round does not
// wait for them.
std::vector<std::string> LateWorkers(const State& state, const OpenRound& open);
// Returns the eligible workers without a lease in the open round.
std::vector<std::string> Joiners(const RoundContext& round);

}  // namespace diloco

#endif  // COORDINATOR_CORE_ELIGIBILITY_H_
