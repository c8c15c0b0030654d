// Holds the share of the global model of a rank other than 0, and does that
// rank's part of each call of rank 0's trainer (leading_trainer.h).
#ifndef WORKER_ISLAND_ANCHOR_SERVER_H_
#define WORKER_ISLAND_ANCHOR_SERVER_H_

#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "common/io/memory_file.h"
#include "worker/island/rank_links.h"
#include "worker/sync/anchors.h"

namespace diloco {

// Each channel has a thread of its own. The threads need no lock, because rank
// 0 keeps to the contract of Anchors: no two channels work on one fragment's
// share at once.
class AnchorServer {
 public:
  // `local` must outlive this object.
  AnchorServer(Layout layout, Parameters* local, int rank, int ranks);

  Anchors& anchors() { return anchors_; }

  // Carries out a request, and returns the bytes of the reply. After an error
  // the ranks are out of step, so the caller must end the island.
  absl::StatusOr<std::string> Answer(const RankMessage& request);

 private:
  struct Fragment {
    Anchors::Ticket ticket;
    // This rank's frames of a change arrive in the file, which is then opened.
    std::unique_ptr<MemoryFile> arriving;
    std::optional<PartReader> change;
  };

  // Carries out a request whose reply has no bytes.
  absl::Status Follow(uint32_t fragment, const RankMessage& request);
  absl::Status Encode(uint32_t fragment, const RankMessage& request);
  absl::Status ReceiveChange(uint32_t fragment, const RankMessage& request);

  const Layout layout_;
  Anchors anchors_;
  std::vector<Fragment> fragments_;
  MemoryFile encoded_;  // The last update, for rank 0 to fetch.
};

}  // namespace diloco

#endif  // WORKER_ISLAND_ANCHOR_SERVER_H_
