// Addresses the servers of all ranks (sync_server.h) from rank 0, and presents
// them to its checkpoints.
#ifndef WORKER_ISLAND_RANK_SERVERS_H_
#define WORKER_ISLAND_RANK_SERVERS_H_

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "worker/island/sync_server.h"

namespace diloco {

class RankServers : public ShareHolders {
 public:
  // `own` is rank 0's server. `buffers` names what the servers' ReadState
  // gives.
  RankServers(RankLinks& links, int ranks, SyncServer& own,
              std::vector<std::string> buffers)
      : links_(links),
        ranks_(ranks),
        server_(own),
        buffers_(std::move(buffers)) {}

  // Has every rank answer a request, and waits for every reply, even after an
  // error.
  absl::StatusOr<std::vector<RankMessage>> AskAll(const RankMessage& request);

  std::vector<std::string> buffers() const override { return buffers_; }
  bool HasRoomForCopies() override;
  Pending Write(uint64_t sequence, const std::vector<uint64_t>& kept,
                bool from_copy) override;
  absl::StatusOr<std::unique_ptr<ReadableFile>> Open(uint64_t sequence,
                                                     int rank) override;
  bool VerifyOwn(uint64_t sequence, const ShareIndex& index) override;

 protected:
  uint64_t verified_ = 0;  // The last VerifyOwn has passed for this checkpoint.
  RankLinks& links_;
  const int ranks_;

 private:
  SyncServer& server_;
  const std::vector<std::string> buffers_;
};

}  // namespace diloco

#endif  // WORKER_ISLAND_RANK_SERVERS_H_
