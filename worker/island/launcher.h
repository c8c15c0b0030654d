// Starts the ranks of one node, for --ranks.
#ifndef WORKER_ISLAND_LAUNCHER_H_
#define WORKER_ISLAND_LAUNCHER_H_

#include "worker/island/placement.h"

namespace diloco {

// Returns this process's placement. With --ranks above 1 it returns once in
// each of that many children, while the parent forwards signals, ends
// stragglers and exits with the island's code. Call it before any thread
// starts. --ranks auto counts the GPUs from `device` on.
absl::StatusOr<Placement> LaunchRanks(Launcher launcher, const RankFlags& flags,
                                      const std::string& device);

}  // namespace diloco

#endif  // WORKER_ISLAND_LAUNCHER_H_
