#include "worker/tools/island_flags.h"

#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>

#include "common/base/status_macros.h"
#include "worker/config.h"
#include "worker/island/launcher.h"
#include "worker/train/device.h"

namespace diloco {
namespace {

// A child counts the GPUs, because a process that has used CUDA cannot fork its
// ranks. A GPU that cannot be opened ends the count.
uint64_t RanksForGpus() {
  constexpr int kMostGpus = 64;
  (void)std::signal(SIGCHLD, SIG_DFL);
  const pid_t child = fork();
  if (child == 0) {
    int gpus = 0;
    while (gpus < kMostGpus && OpenDevice(absl::StrCat("cuda:", gpus)).ok())
      ++gpus;
    std::_Exit(gpus);
  }
  int status = 0;
  const bool counted =
      child > 0 && waitpid(child, &status, 0) == child && WIFEXITED(status);
  return counted ? std::max(1, WEXITSTATUS(status)) : 1;
}

}  // namespace

void DeclareRankFlags(RankFlags& ranks, Flags& flags) {
  flags.Count("ranks", &ranks.ranks,
              "processes on this node that train as one island; auto is one "
              "for each GPU",
              1, kMaxRanks);
  flags.AllowAuto("ranks", RanksForGpus);
  flags.Count("nodes", &ranks.nodes,
              "nodes of the island, which meet at MASTER_ADDR and MASTER_PORT",
              1, kMaxRanks);
  flags.Count("node-rank", &ranks.node_rank,
              "this node's number among --nodes, from 0", 0, kMaxRanks - 1);
}

IslandFlags::IslandFlags(Flags& flags) {
  DeclareRankFlags(ranks_, flags);
  flags.Text("launcher", &launcher_, "auto, slurm or none");
  flags.Text("island-shard", &shard_, "none, optimizer or gradients");
  flags.Text("island-timeout", &timeout_,
             "how long a rank may be absent or silent");
}

absl::StatusOr<Island*> IslandFlags::Launch(
    const TorchOptions& torch,
    std::map<std::string, std::string> must_match) const {
  ASSIGN_OR_RETURN(const IslandSettings settings,
                   ParseIslandSettings({{"island.launcher", launcher_},
                                        {"island.shard", shard_},
                                        {"island.timeout", timeout_}}));
  ASSIGN_OR_RETURN(const Placement place,
                   LaunchRanks(settings.launcher, ranks_));
  if (place.ranks == 1) return nullptr;
  return &Island::Form(
      {place, settings, torch, "", std::move(must_match), ExitCodeOfTool});
}

}  // namespace diloco
