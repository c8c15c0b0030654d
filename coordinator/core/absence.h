// Finds the sites whose text a run is training without.
#ifndef COORDINATOR_CORE_ABSENCE_H_
#define COORDINATOR_CORE_ABSENCE_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "coordinator/core/state.h"

namespace diloco {

// Keeps WorkerState::rounds_missed up to date.
void CountMissedRound(State& state, const RoundClosed& closed);

// Returns whether the worker is a member and was in one of the last rounds.
bool TakesPart(const WorkerState& worker);

// Returns whether the model has not recently trained on this worker's text.
bool IsArriving(const WorkerState& worker);

// Returns the workers that have trained, but are away or missed three rounds,
// and whose data the others do not hold. A worker with unknown data counts as
// having text of its own. An evicted worker is not expected back.
std::vector<std::string> AbsentSites(const State& state);

// Returns, for each absent site, the rounds since anyone trained on its text.
std::map<std::string, uint64_t> RoundsWithoutText(const State& state);

// Returns the records that keep the last model with every site's data, or
// release it once all are back. Call it when a round of fragment 0 has closed
// with updates, and has yet to be published.
std::vector<KeepChanged> KeepWithAllSites(const State& state);

// Returns a warning if `version` was trained on without the data of an absent
// or evicted site, or else "".
std::string FadingWarning(const State& state, uint64_t version);

// Returns the warning for an operator who lowers sync.min_updates, or "" if all
// workers hold the same data.
std::string MinUpdatesWarning(const State& state);

// Returns how many of the workers in join.expected have never joined.
uint32_t SitesYetToCome(const State& state);

// Returns a clause such as "worker a was absent" if the run may validate on
// text that it is training without, or else "". That never holds where workers
// validate on their own data.
std::string AbsenceText(const State& state);

}  // namespace diloco

#endif  // COORDINATOR_CORE_ABSENCE_H_
