// An island's checkpoint keeps the training state in one file per rank. Rank 0
// lists these shares in its own file, whose rename commits them all. A share is
// raw fp32: for each buffer, the values of each range.
#ifndef WORKER_UPDATE_SHARES_H_
#define WORKER_UPDATE_SHARES_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"
#include "common/tensor/values.h"

namespace diloco {

using ShareRanges = std::vector<std::pair<int64_t, int64_t>>;  // First, count.

struct ShareIndex {
  struct Share {
    ShareRanges ranges;
    Digest digest;
  };
  std::vector<std::string> buffers;
  std::vector<Share> shares;  // By rank; empty for a single process.
};

// The island, as rank 0's CheckpointStore sees it.
class ShareHolders {
 public:
  virtual ~ShareHolders() = default;

  // Returns the names of the buffers that the shares hold.
  virtual std::vector<std::string> buffers() const = 0;
  // Returns whether every rank has the memory for a copy of its share, while
  // rank 0 also copies `own_bytes`.
  virtual bool HasRoomForCopies(uint64_t own_bytes) = 0;
  // Every rank deletes the shares of checkpoints other than `kept`, and then
  // writes its share durably. With `from_copy`, the ranks only copy their state
  // before this returns. The result waits until all have finished or failed. It
  // must be called once before the next Write, on any thread.
  using Pending = std::function<absl::StatusOr<ShareIndex>()>;
  virtual Pending Write(uint64_t sequence, const std::vector<uint64_t>& kept,
                        bool from_copy) = 0;
  // A share on another node's disk, or NOT_FOUND.
  virtual absl::StatusOr<std::unique_ptr<ReadableFile>> Open(uint64_t sequence,
                                                             int rank) = 0;
};

std::string SharePath(const std::string& dir, uint64_t sequence, int rank);

// Returns the values of a share in the order of its file.
std::vector<Values> ValuesOfShare(const ShareRanges& ranges,
                                  absl::Span<const Values::Reader> buffers);
absl::StatusOr<Digest> WriteShare(FileSystem* fs, const std::string& path,
                                  absl::Span<const Values> share);
void RemoveSharesExcept(FileSystem* fs, const std::string& dir,
                        const std::vector<uint64_t>& kept);

// Verifies the shares, and joins them into the buffers of `index`, which any
// number of ranks can then load. `holders` may be null.
absl::StatusOr<std::vector<Values>> JoinShares(FileSystem* fs,
                                               const std::string& dir,
                                               uint64_t sequence,
                                               const ShareIndex& index,
                                               ShareHolders* holders);

}  // namespace diloco

#endif  // WORKER_UPDATE_SHARES_H_
