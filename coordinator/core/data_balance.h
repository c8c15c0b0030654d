// What became of a run's data where the coordinator leases it
// (`data.assignment: leased`), in windows. Used by status, metrics and
// `dilococtl ledger`.
#ifndef COORDINATOR_CORE_DATA_BALANCE_H_
#define COORDINATOR_CORE_DATA_BALANCE_H_

#include <cstdint>
#include <vector>

#include "common/data/data_range.h"
#include "common/data/draw_plan.h"
#include "coordinator/core/policy.h"
#include "coordinator/core/state.h"

namespace diloco {

// Returns whether the coordinator leases this worker its sequences. A run that
// names its text also admits workers with data of their own.
inline bool IsLeased(const Policy& policy, const WorkerState& worker) {
  return policy.files != nullptr && worker.stages.empty();
}
// Returns whether the run has begun on its text, and the worker draws from
// that.
inline bool DrawsRunText(const State& state, const WorkerState& worker) {
  return !state.data.shards.empty() && worker.stages.empty();
}

// Returns the file's length, which for a piece without a shard is an estimate.
uint64_t SequencesOf(const Policy& policy, const DataState& data,
                     uint32_t file);
// Returns where the file's next new sequence lies.
DataState::File PlaceOf(const Policy& policy, const DataState& data,
                        uint32_t file);

struct DataBalance {
  uint64_t folded = 0;    // In the first fragment's versions, of all epochs.
  uint64_t held = 0;      // Leased to workers that are here.
  uint64_t away = 0;      // Leased to workers that are not.
  uint64_t returned = 0;  // Not folded; leased before anything new.
};
DataBalance BalanceOfData(const State& state);

// Of the epoch of the file that is furthest behind.
struct DataReach {
  uint64_t epoch = 0;
  uint64_t windows = 0;  // Of all files.
  uint64_t left = 0;     // Not leased yet, or back.
  // Of those, in files that nobody who is here holds: they wait, and are not
  // lost.
  uint64_t unreachable = 0;
  bool text = false;
  uint32_t unprepared = 0;  // Pieces of text whose length is an estimate.
};
DataReach ReachOfData(const Policy& policy, const State& state);

// Returns how much of each of its own sources the worker's updates have
// covered.
std::vector<DrawPlan::Use> SourceUses(const WorkerState& worker);

// Returns whether any source has started again.
bool DataHasRunOut(const State& state);

}  // namespace diloco

#endif  // COORDINATOR_CORE_DATA_BALANCE_H_
