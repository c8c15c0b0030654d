#include "worker/tools/island_flags.h"

#include "common/base/status_macros.h"
#include "worker/config.h"
#include "worker/island/launcher.h"

namespace diloco {

void DeclareRankFlags(RankFlags& ranks, Flags& flags) {
  flags.Count("ranks", &ranks.ranks,
              "processes on this node that train as one island; auto is one "
              "for each GPU",
              1, kMaxRanks);
  flags.AllowAuto("ranks", [] { return RankFlags::kAuto; });
  flags.Count("nodes", &ranks.nodes,
              "nodes of the island, which meet at MASTER_ADDR and MASTER_PORT",
              1, kMaxRanks);
  flags.Count("node-rank", &ranks.node_rank,
              "this node's number among --nodes, from 0", 0, kMaxRanks - 1);
}

IslandFlags::IslandFlags(Flags& flags) {
  DeclareRankFlags(ranks_, flags);
  flags.Text("launcher", &launcher_, "auto, slurm or none");
  flags.Text("island-shard", &shard_, "auto, none, optimizer or gradients");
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
                   LaunchRanks(settings.launcher, ranks_, torch.device));
  if (place.ranks == 1) return nullptr;
  return &Island::Form(
      {place, settings, torch, "", std::move(must_match), ExitCodeOfTool});
}

}  // namespace diloco
