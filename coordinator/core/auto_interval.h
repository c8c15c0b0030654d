// Chooses `sync.interval: auto`, the shortest interval whose overlap hides the
// sync. The coordinator journals each choice as a change of settings.
//
// The sites that hold most of the compute get an interval of 1.5 syncs. Any
// other site gets only what it needs to keep pace, and only if that is cheap.
// With steps of 1 s, three sites whose syncs take 30 s get 45 steps. A fourth
// whose sync takes 60 s raises that to 75, but one with 300 s does not. With
// equal steps, each site's data must count, so that one would too.
#ifndef COORDINATOR_CORE_AUTO_INTERVAL_H_
#define COORDINATOR_CORE_AUTO_INTERVAL_H_

#include <cstdint>
#include <optional>
#include <string>

#include "coordinator/core/pace.h"

namespace diloco {

// Returns the longest interval for a run in which the fastest worker takes
// `steps` steps. The interval is at most the paper's 500, and leaves about 20
// rounds.
uint32_t LongestAutoInterval(double steps);

// Returns the interval below which a run of `steps` steps gains too little for
// its traffic, or 0 if the run is too short to have one. The interval leaves
// 2,000 rounds.
uint32_t ThriftyInterval(uint64_t steps);

// Returns the interval at which a run of `steps` steps would have enough rounds
// to train well, or 0 if `interval` is about that short already.
uint32_t IntervalForEnoughRounds(double steps, uint32_t interval);

// Returns a clause on the traffic that a faster sync would add, or "".
std::string TrafficCaveat(const RoundSettings& settings);

// Returns the interval that hides the sync of equal sites with this pace.
uint32_t IntervalToHide(const Pace& pace);

// Returns the setting's value for an interval that `auto` has chosen.
std::string AutoIntervalText(uint32_t steps);

struct IntervalChoice {
  uint32_t steps = 0;
  std::string reason;
};
// Returns a new interval, or nothing if the present one is to stay. An interval
// grows once it falls short. It shrinks once it has been much too long for ten
// rounds, and that number doubles each time.
std::optional<IntervalChoice> ChooseInterval(const RoundContext& round,
                                             Soft::Interval& memory);

// Says what the interval follows from now. It is empty for a fixed interval.
std::string ExplainInterval(const RoundContext& round);

}  // namespace diloco

#endif  // COORDINATOR_CORE_AUTO_INTERVAL_H_
