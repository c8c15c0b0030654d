// An island's checkpoint keeps the training state in one file per rank. Rank 0
// lists these shares in its own file, whose rename commits them all. A share is
// raw fp32: for each buffer the values of each range, and then those of each
// part.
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

// Describes a range of a further buffer, which the ranks divide in another way
// than the training state. Values that are in no rank's part are zero.
struct SharePart {
  std::string name;
  int64_t elements = 0;  // The size of the whole buffer.
  int64_t first = 0;
  int64_t count = 0;
};

struct ShareIndex {
  struct Share {
    ShareRanges ranges;
    Digest digest;
    std::vector<SharePart> parts = {};
  };
  std::vector<std::string> buffers;
  std::vector<Share> shares;  // By rank; empty for a single process.

  // Returns whether the shares hold this buffer, or parts of it.
  bool Holds(const std::string& name) const;
};

// Presents the island to rank 0's CheckpointStore.
class ShareHolders {
 public:
  virtual ~ShareHolders() = default;

  // Returns the names of the buffers that the shares hold.
  virtual std::vector<std::string> buffers() const = 0;
  // Returns whether every rank has the memory for a copy of its share.
  virtual bool HasRoomForCopies() = 0;
  // Every rank deletes the shares of checkpoints other than `kept`, and then
  // writes its share durably. With `from_copy`, the ranks only copy their state
  // before Write returns. The returned function waits until all have finished
  // or failed, and must be called once before the next Write, on any thread.
  using Pending = std::function<absl::StatusOr<ShareIndex>()>;
  virtual Pending Write(uint64_t sequence, const std::vector<uint64_t>& kept,
                        bool from_copy) = 0;
  // Opens a share on another node's disk, or returns NOT_FOUND.
  virtual absl::StatusOr<std::unique_ptr<ReadableFile>> Open(uint64_t sequence,
                                                             int rank) = 0;
  // Has every rank verify its own share. Returns whether the checkpoint has as
  // many ranks, and each of them found its share intact.
  virtual bool VerifyOwn(uint64_t /*sequence*/, const ShareIndex& /*index*/) {
    return false;
  }
  // Has every rank load the share that it has just verified. Returns false if
  // they cannot, and the caller must then import the joined buffers.
  virtual bool LoadOwn(uint64_t /*sequence*/, const ShareIndex& /*index*/,
                       bool /*optimizer_only*/) {
    return false;
  }
};

std::string SharePath(const std::string& dir, uint64_t sequence, int rank);
// Returns the sequence in a share's file name, or 0 for any other name.
uint64_t SequenceOfShare(const std::string& name);
// Returns why the rank could not write its shares. Rank 0 finds out when it
// locks the directory, and a program without checkpoints has none.
absl::Status CheckShareDirectory(const std::string& dir, int rank);

// Appends to a file whose bytes so far `digester` has seen. A piece of zeros,
// such as the second moments that Muon does not have, becomes a hole. The
// caller must therefore end with other bytes, or set the file's size.
absl::Status AppendSparse(const Values& values, WritableFile& file,
                          BlockDigester& digester);

// Returns the values of a share in the order of its file.
std::vector<Values> ValuesOfShare(const ShareRanges& ranges,
                                  absl::Span<const Values::Reader> buffers);
absl::StatusOr<Digest> WriteShare(FileSystem* fs, const std::string& path,
                                  absl::Span<const Values> share);
void RemoveSharesExcept(FileSystem* fs, const std::string& dir,
                        const std::vector<uint64_t>& kept);

absl::StatusOr<Digest> DigestOfShare(const ReadableFile& file,
                                     const std::string& path);

// Verifies the shares, and joins them into whole buffers by name, which any
// number of ranks can then load. `holders` may be null.
absl::StatusOr<std::vector<std::pair<std::string, Values>>> JoinShares(
    FileSystem* fs, const std::string& dir, uint64_t sequence,
    const ShareIndex& index, ShareHolders* holders);

}  // namespace diloco

#endif  // WORKER_UPDATE_SHARES_H_
