// Models a site's time. Pace::Finish says how long after one update the next
// arrives. Deadlines, shares of steps, the overlap, the interval, the advice
// and `dilococtl plan` all follow from it.
//
// A site that takes 50 steps of 1 s and has a sync of 30 s submits every 80 s.
// If it overlaps 40% of its steps, it waits 10 s and submits every 60 s.
#ifndef COORDINATOR_CORE_PACE_H_
#define COORDINATOR_CORE_PACE_H_

#include <cstdint>
#include <string>

#include "coordinator/core/round_rules.h"

namespace diloco {

// Holds a worker's measured times, all in seconds.
struct Pace {
  double step = 0;  // The time of a step; 0 until the worker is measured.
  double upload = 0;
  double download = 0;    // The download of the round's base version.
  double evaluation = 0;  // The evaluation that precedes the steps.
  double overlap = 0;     // The share of its steps that it takes during a sync.
  // A lease with fewer steps than this may overlap them all. Any other keeps a
  // step for after the merge.
  uint32_t round_steps = 0;

  bool measured() const { return step > 0; }
  double Sync() const { return upload + download; }
  uint32_t Overlapped(uint32_t steps) const;
  // Returns the part of the sync that the overlap does not hide.
  double Wait(uint32_t steps) const;
  double Finish(uint32_t steps) const {
    return steps * step + evaluation + Wait(steps);
  }
};

// Returns the worker's latest times, without any overlap.
Pace PaceOf(const Soft& soft, const std::string& worker);

enum class Situation {
  kLatest,  // The latest times, without any overlap.
  kSteady,  // What the worker can sustain with the run's largest overlap.
  // The worker enters a round without overlapped steps, and first has to
  // download every version that it lacks.
  kEntering,
  // What delays the worker's next update. Unless workers block, they train
  // during their transfers, so only steps count.
  kTraining,
};
// Makes the time model's input. With `evaluators`, the pace includes the
// worker's share of an evaluation among that many workers. A fixed deadline
// ignores that time, or evaluations would cost workers their leases.
Pace PaceOf(const RoundContext& round, const std::string& worker,
            Situation situation, size_t evaluators = 0);

// Returns how many sequences the worker must evaluate before it trains in a
// round of `workers` workers.
uint64_t SequencesToEvaluate(const RoundContext& round,
                             const std::string& worker, size_t workers);

// Returns how many versions the worker must download before it trains on the
// newest, which is at least 1.
uint64_t VersionsBehind(const RoundContext& round, const std::string& worker);

// Returns the worker's latest report on the fragment, or null.
const WindowReport* NewestReport(const Soft& soft, uint32_t fragment,
                                 const std::string& worker);
// Returns how many steps the worker has taken and not yet submitted.
uint32_t StepsHeld(const State& state, const Soft& soft, uint32_t fragment,
                   const std::string& worker);

// StepsThatFit and StepsUntil return how many steps a worker completes in the
// given time, up to `most`. The pace must be measured. StepsThatFit rounds
// down. StepsUntil rounds to the nearest step and returns at least 1.
uint32_t StepsThatFit(double seconds, const Pace& pace, uint32_t most);
uint32_t StepsUntil(double finish, const Pace& pace, uint32_t most);

}  // namespace diloco

#endif  // COORDINATOR_CORE_PACE_H_
