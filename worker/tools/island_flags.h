// Defines the flags with which a command runs as an island.
#ifndef WORKER_TOOLS_ISLAND_FLAGS_H_
#define WORKER_TOOLS_ISLAND_FLAGS_H_

#include <string>

#include "worker/island/island.h"
#include "worker/tools/flags.h"

namespace diloco {

// Declares --ranks, --nodes and --node-rank.
void DeclareRankFlags(RankFlags& ranks, Flags& flags);

// Declares the rank flags and the `island` settings, for a command that reads
// no worker file.
class IslandFlags {
 public:
  explicit IslandFlags(Flags& flags);

  // Starts the ranks, and returns only on rank 0. Returns null if there is a
  // single process.
  absl::StatusOr<Island*> Launch(
      const TorchOptions& torch,
      std::map<std::string, std::string> must_match) const;

 private:
  RankFlags ranks_;
  std::string launcher_ = "auto", shard_ = "auto", timeout_ = "2m";
};

}  // namespace diloco

#endif  // WORKER_TOOLS_ISLAND_FLAGS_H_
