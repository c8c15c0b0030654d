// Makes rank 0's trainer stand for the whole island. The trainer does its own
// share of each call, has the other ranks do theirs (anchor_server.h), and
// joins the results. Encoded frames and digests travel over the links, so
// background threads issue no collective.
#ifndef WORKER_ISLAND_LEADING_TRAINER_H_
#define WORKER_ISLAND_LEADING_TRAINER_H_

#include <memory>

#include "worker/island/collective_watch.h"
#include "worker/island/rank_links.h"
#include "worker/sync/trainer.h"

namespace diloco {

// Says whether the ranks copy their shares for an update that needs no copy.
// The copy takes memory, and lets a GPU's values cross in one transfer.
enum class TakeMode { kAlwaysCopy, kCopyIfNeeded };

// Every other rank must have an AnchorServer for the same layout. A bad file is
// reported as in a single process. Any error after the ranks have begun a call
// leaves them out of step, and so ends the island.
std::unique_ptr<Trainer> MakeLeadingTrainer(Layout layout,
                                            std::shared_ptr<Replica> replica,
                                            int ranks, RankLinks& links,
                                            CollectiveWatch& watch,
                                            TakeMode mode);

}  // namespace diloco

#endif  // WORKER_ISLAND_LEADING_TRAINER_H_
