// Defines the flags with which a command runs as an island.
#ifndef WORKER_TOOLS_ISLAND_FLAGS_H_
#define WORKER_TOOLS_ISLAND_FLAGS_H_

#include <string>

#include "worker/island/island.h"

namespace diloco {

// The rank flags and the `island` settings of a command that reads no worker
// file.
struct IslandFlags {
  RankFlags ranks;
  std::string launcher = "auto", shard = "auto", timeout = "2m";

  // Starts the ranks, and returns only on rank 0. Returns null if there is a
  // single process.
  absl::StatusOr<Island*> Launch(
      const TorchOptions& torch,
      std::map<std::string, std::string> must_match) const;
};

}  // namespace diloco

#endif  // WORKER_TOOLS_ISLAND_FLAGS_H_
