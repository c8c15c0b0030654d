// The `island` section of the worker file.
#ifndef WORKER_ISLAND_SETTINGS_H_
#define WORKER_ISLAND_SETTINGS_H_

#include <optional>

#include "absl/time/time.h"
#include "common/model/sharding.h"

namespace diloco {

// kAuto follows torchrun's variables where they are set.
enum class Launcher { kAuto, kSlurm, kNone };

struct IslandSettings {
  Launcher launcher = Launcher::kAuto;
  std::optional<Sharding> shard;  // If absent, the first mode that fits.
  absl::Duration timeout = absl::Minutes(2);
};

}  // namespace diloco

#endif  // WORKER_ISLAND_SETTINGS_H_
