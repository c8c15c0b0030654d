// Does the part of a rank's work that needs no LibTorch: it holds the rank's
// share of the global model, and writes its share of each checkpoint. The
// built-in trainer and diloco-bridge each add their replica.
#ifndef WORKER_ISLAND_SYNC_SERVER_H_
#define WORKER_ISLAND_SYNC_SERVER_H_

#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "worker/island/anchor_server.h"
#include "worker/island/rank_links.h"
#include "worker/update/shares.h"

namespace diloco {

class SyncServer {
 public:
  // `local_ranks` ranks share this node's memory.
  SyncServer(int rank, int local_ranks, std::string scratch)
      : own_rank_(rank),
        local_ranks_(local_ranks),
        scratch_(std::move(scratch)) {}
  virtual ~SyncServer() = default;

  // Every rank but 0 spends its life in this method.
  [[noreturn]] void Serve(RankLinks& links);

  // Answers a request that may fail without ending the island. This class knows
  // memory, digest_share and read_share.
  virtual absl::StatusOr<RankMessage> Answer(const RankMessage& request);
  // Begins a write_share. The returned function no longer needs the replica,
  // completes the write on any thread, and returns the digest or an error.
  std::function<RankMessage()> BeginShare(const RankMessage& request);

  // On rank 0, this names the trainer whose share goes into checkpoints.
  void set_anchors(Anchors* anchors) { anchors_ = anchors; }

 protected:
  // Describes what a checkpoint's share holds of the replica.
  struct State {
    ShareRanges ranges;
    std::vector<Values> values;  // In the order of ValuesOfShare.
    bool is_copy = false;  // The values own their memory, so none is copied.
  };

  // Carries out a request that has no reply. An error ends the island.
  virtual absl::Status Follow(const RankMessage& request) = 0;
  virtual uint64_t StateBytes() const = 0;
  // All ranks call this together.
  virtual absl::StatusOr<State> ReadState() = 0;

  // Ranks other than 0 call this. `local` must live until DropAnchors.
  void HoldAnchors(const Layout& layout, Parameters* local, int ranks);
  void DropAnchors();
  Anchors& anchors() const { return *anchors_; }
  std::string OwnSharePath(const RankMessage& request) const {
    return SharePath(scratch_, request.at("sequence"), own_rank_);
  }

 private:
  void ServeAnchors(RankLinks& links, RankChannel channel,
                    const RankMessage& request);
  RankMessage Memory() const;
  absl::StatusOr<RankMessage> Fetch(const RankMessage& request) const;

  const int own_rank_;
  const int local_ranks_;
  const std::string scratch_;
  std::unique_ptr<AnchorServer> anchor_server_;  // Rank 0 has none.
  Anchors* anchors_ = nullptr;                   // Null in train-local.
};

}  // namespace diloco

#endif  // WORKER_ISLAND_SYNC_SERVER_H_
