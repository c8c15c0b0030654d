// A rank's replica, and what it does with rank 0's requests.
#ifndef WORKER_ISLAND_RANK_SERVER_H_
#define WORKER_ISLAND_RANK_SERVER_H_

#include <functional>
#include <memory>
#include <string>

#include "worker/island/rank_links.h"
#include "worker/train/rank_replica.h"
#include "worker/train/torch_trainer.h"

namespace diloco {

// Rank `rank`'s consecutive sequences. Sizes differ by one at most.
Batch PartOfBatch(const Batch& batch, int rank, int ranks);
void PutBatch(const Batch& part, BatchTotals totals, RankMessage& message);

class RankServer {
 public:
  RankServer(TorchOptions torch, RankOptions rank, std::string scratch)
      : torch_(std::move(torch)), rank_(rank), scratch_(std::move(scratch)) {}

  // The life of every rank but 0.
  [[noreturn]] void Serve(RankLinks& links);

  // For the requests that use no collective: make, memory and read_share.
  // They may fail without ending the island.
  absl::StatusOr<RankMessage> Answer(const RankMessage& request);
  // Begins a write_share. The result no longer needs the replica. It completes
  // the write on any thread, and returns the digest or an error.
  std::function<RankMessage()> BeginShare(const RankMessage& request);

  RankReplica& replica() { return *replica_; }

 private:
  absl::Status Follow(const RankMessage& request);
  absl::StatusOr<RankMessage> Make(const RankMessage& request);
  RankMessage Memory() const;
  absl::StatusOr<RankMessage> Fetch(const RankMessage& request) const;

  const TorchOptions torch_;
  const RankOptions rank_;
  const std::string scratch_;
  std::unique_ptr<RankReplica> replica_;
};

}  // namespace diloco

#endif  // WORKER_ISLAND_RANK_SERVER_H_
