// Holds a rank's replica, and carries out rank 0's requests.
#ifndef WORKER_ISLAND_RANK_SERVER_H_
#define WORKER_ISLAND_RANK_SERVER_H_

#include <functional>
#include <memory>
#include <string>

#include "worker/island/anchor_server.h"
#include "worker/island/rank_links.h"
#include "worker/train/rank_replica.h"
#include "worker/train/torch_trainer.h"

namespace diloco {

// Returns a rank's consecutive sequences. Their counts differ by at most one.
Batch PartOfBatch(const Batch& batch, int rank, int ranks);
void PutBatch(const Batch& part, BatchTotals totals, RankMessage& message);

class RankServer {
 public:
  RankServer(TorchOptions torch, RankOptions rank, std::string scratch)
      : torch_(std::move(torch)), rank_(rank), scratch_(std::move(scratch)) {}

  // Every rank but 0 spends its life in this method.
  [[noreturn]] void Serve(RankLinks& links);

  // Answers the requests that may fail without ending the island: make, hold,
  // bandwidth, memory and read_share.
  absl::StatusOr<RankMessage> Answer(const RankMessage& request);
  // Begins a write_share. The result no longer needs the replica. It completes
  // the write on any thread, and returns the digest or an error.
  std::function<RankMessage()> BeginShare(const RankMessage& request);

  RankReplica& replica() { return *replica_; }
  // On rank 0, this names the trainer whose share goes into checkpoints.
  void set_anchors(const Anchors* anchors) { anchors_ = anchors; }

 private:
  void ServeAnchors(RankLinks& links, RankChannel channel,
                    const RankMessage& request);
  absl::Status Follow(const RankMessage& request);
  absl::StatusOr<RankMessage> Make(const RankMessage& request);
  RankMessage Memory() const;
  absl::StatusOr<RankMessage> Fetch(const RankMessage& request) const;

  const TorchOptions torch_;
  const RankOptions rank_;
  const std::string scratch_;
  Layout layout_;
  std::unique_ptr<Replica> whole_;  // This owns replica_.
  RankReplica* replica_ = nullptr;
  std::unique_ptr<AnchorServer> anchor_server_;  // Rank 0 has none.
  const Anchors* anchors_ = nullptr;             // It is null in train-local.
};

}  // namespace diloco

#endif  // WORKER_ISLAND_RANK_SERVER_H_
