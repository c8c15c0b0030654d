// Decides which pieces of the run's text each worker prepares.
//
// 1. A worker is assigned a pool of pieces: several, so that its batches mix
// them,
//    and enough for its next two rounds.
// 2. Its heartbeats list the shards that it has made. The journal records the
//    first one of each piece, and all later ones must equal it.
// 3. The worker is leased sequences of those shards, as in any leased run.
//    In a mixture, a lease ends where one text has no shard left.
// 4. A piece that is used up leaves the pool, and the next free one enters.
//
// The pieces of an absent worker are free again. When none is free, workers
// share the rest of the epoch, and prepare the beginning of the next.
#ifndef COORDINATOR_CORE_TEXT_PIECES_H_
#define COORDINATOR_CORE_TEXT_PIECES_H_

#include <string>
#include <vector>

#include "coordinator/core/draft.h"

namespace diloco {

// Refuses a worker whose kind of data does not suit the run, or its own past.
absl::Status CheckTextJoin(const Policy& policy, const WorkerState* worker,
                           const JoinEvent& event);

// Journals the new shards that heartbeats have reported.
void RecordShards(Draft& draft);

// Returns whether the worker's pool needs a look although it wants no lease.
bool PoolNeedsCare(const Draft& draft, const std::string& worker);

// The files that a worker can be leased now, in ascending order.
struct ReadyFiles {
  std::vector<uint32_t> for_returned;
  std::vector<uint32_t> for_new;
};
// Brings the worker's pool up to date.
ReadyFiles RefillPool(Draft& draft, const std::string& worker);

// Returns whether `files` have something of each text that the mixture needs.
bool CoversMixture(const Policy& policy, const DataState& data,
                   const std::vector<uint32_t>& files);

// Returns a piece that the worker must prepare before it can train on, for each
// source that has one.
std::vector<uint32_t> AwaitedPieces(const Policy& policy, const State& state,
                                    const Soft& soft,
                                    const std::string& worker);

// Returns whether a round should not count on the worker: it is making its
// first shards, or has none left of some text and cannot make more.
bool LacksText(const Policy& policy, const State& state, const Soft& soft,
               const std::string& worker);

// Returns whether the worker cannot finish its steps until a failure has
// passed.
bool IsStarved(const Policy& policy, const State& state, const Soft& soft,
               const std::string& worker);

// Returns whether new weights wait for the next round.
bool MixtureIsChanging(const State& state);

// Returns DataView::shards.
std::vector<TextShard> ShardsToHold(const DataState& data,
                                    const LeasedData& worker);

// Returns whether the worker has lost the shard of sequences that it was
// leased, and cannot make that shard again.
bool HasUnreadableGrant(const Draft& draft, const std::string& worker);

}  // namespace diloco

#endif  // COORDINATOR_CORE_TEXT_PIECES_H_
