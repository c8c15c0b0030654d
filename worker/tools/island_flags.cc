#include "worker/tools/island_flags.h"

#include "common/base/status_macros.h"
#include "worker/config.h"
#include "worker/island/launcher.h"
#include "worker/tools/tool.h"

namespace diloco {

absl::StatusOr<Island*> IslandFlags::Launch(
    const TorchOptions& torch,
    std::map<std::string, std::string> must_match) const {
  ASSIGN_OR_RETURN(const IslandSettings settings,
                   ParseIslandSettings({{"island.launcher", launcher},
                                        {"island.shard", shard},
                                        {"island.timeout", timeout}}));
  ASSIGN_OR_RETURN(const Placement place,
                   LaunchRanks(settings.launcher, ranks, torch.device));
  if (place.ranks == 1) return nullptr;
  return &Island::Form(
      {place, settings, torch, "", std::move(must_match), ExitCodeOfTool});
}

}  // namespace diloco
