// Holds a rank's replica, and carries out rank 0's requests.
#ifndef WORKER_ISLAND_RANK_SERVER_H_
#define WORKER_ISLAND_RANK_SERVER_H_

#include <memory>
#include <string>

#include "worker/island/sync_server.h"
#include "worker/train/rank_replica.h"
#include "worker/train/torch_trainer.h"

namespace diloco {

// Returns a rank's consecutive sequences. The ranks' counts differ by at most
// one.
Batch PartOfBatch(const Batch& batch, int rank, int ranks);
void PutBatch(const Batch& part, BatchTotals totals, RankMessage& message);

class RankServer final : public SyncServer {
 public:
  RankServer(TorchOptions torch, RankOptions rank, std::string scratch)
      : SyncServer(rank.rank, rank.local_ranks, std::move(scratch)),
        torch_(std::move(torch)),
        rank_(rank) {}

  // Also answers make, hold and bandwidth.
  absl::StatusOr<RankMessage> Answer(const RankMessage& request) override;

  RankReplica& replica() { return *replica_; }

  // All ranks call this together, with a request of IslandShares::LoadOwn.
  absl::Status LoadShare(const RankMessage& request);

 private:
  // `part` is the name, first and count of a SharePart.
  absl::Status RestorePart(const RankMessage& part, const float* values);
  absl::Status Follow(const RankMessage& request) override;
  uint64_t StateBytes() const override;
  absl::StatusOr<State> ReadState() override;
  absl::StatusOr<RankMessage> Make(const RankMessage& request);

  const TorchOptions torch_;
  const RankOptions rank_;
  Layout layout_;
  std::unique_ptr<Replica> whole_;  // The owner of replica_.
  RankReplica* replica_ = nullptr;
};

}  // namespace diloco

#endif  // WORKER_ISLAND_RANK_SERVER_H_
