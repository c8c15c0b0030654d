// Which rank of which island this process is, from flags and the environment.
#ifndef WORKER_ISLAND_PLACEMENT_H_
#define WORKER_ISLAND_PLACEMENT_H_

#include <cstdint>
#include <string>

#include "absl/status/statusor.h"
#include "worker/island/settings.h"
#include "worker/train/device.h"

namespace diloco {

struct RankFlags {
  static constexpr uint64_t kAuto = 0;  // A value of `ranks`: one for each GPU.

  uint64_t ranks = 1;  // On this node.
  uint64_t nodes = 1;
  uint64_t node_rank = 0;
};

struct Placement {
  int rank = 0;
  int ranks = 1;
  int local_rank = 0;
  int local_ranks = 1;   // The ranks that share this process's CPUs and memory.
  bool one_node = true;  // Nothing then listens beyond loopback.
  bool slurm = false;
  bool forks = false;  // This process is to start its node's ranks.
  std::string host;    // MASTER_ADDR and MASTER_PORT.
  int port = 0;
  bool agent_store = false;  // torchrun's agent listens there.
  int listener = -1;         // The socket that listens there otherwise.
  bool bridges = false;      // Python has placed the ranks, and has the groups.
  std::string secret = {};   // Rank 0 admits nobody who lacks it.
};

// With --ranks, this is the placement of the node's first rank. `auto_ranks` is
// the number that --ranks auto stands for.
absl::StatusOr<Placement> FindPlacement(Launcher launcher, RankFlags flags,
                                        int auto_ranks = 1);

// "gpu03" of Slurm's "gpu[03-05,09],login".
std::string FirstSlurmHost(absl::string_view list);

// A node's ranks take consecutive GPUs, from the one that `name` gives.
absl::StatusOr<Device> OpenDeviceOfRank(const std::string& name,
                                        const Placement& place);

// Warns if the ranks on this node leave some of its GPUs idle. A `name` with an
// index is a choice, as with one worker for each GPU, and gets no warning.
void WarnOfIdleGpus(const std::string& name, const Placement& place);

}  // namespace diloco

#endif  // WORKER_ISLAND_PLACEMENT_H_
