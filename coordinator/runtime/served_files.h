// Finds the files that callers fetch by digest: the run's versions, its
// validation shards and its tokenizer.
#ifndef COORDINATOR_RUNTIME_SERVED_FILES_H_
#define COORDINATOR_RUNTIME_SERVED_FILES_H_

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "common/base/mutex.h"
#include "common/bucket/slice_transfer.h"
#include "coordinator/runtime/run_context.h"

namespace diloco {

// ServedFiles is thread-safe once Load has returned.
class ServedFiles {
 public:
  static absl::StatusOr<ServedFiles> Load(RunContext& run);

  // Returns the local file with this digest. A version's file is pinned for a
  // while, so that it is not pruned under its reader. Returns NOT_FOUND if it
  // is no longer kept, and FAILED_PRECONDITION if the run keeps its versions in
  // a store.
  absl::StatusOr<ServedFile> Find(const Digest& digest) const;
  // Returns the slices of a file in the store, with URLs from slice `first` on.
  // The result lists no slices for a local file, which Find serves.
  absl::StatusOr<LocatedFile> Locate(const std::string& reader,
                                     const Digest& digest,
                                     uint32_t first) const;
  // Returns a range of a validation shard. A worker cannot compare a range with
  // the digest, so this method does, and returns DATA_LOSS for a changed file.
  absl::StatusOr<std::string> ReadShard(const Digest& digest, uint64_t offset,
                                        uint64_t bytes) const;
  const std::optional<FileRef>& eval_shard() const { return eval_shard_; }
  const std::vector<std::pair<std::string, FileRef>>& tokenizer_files() const {
    return tokenizer_files_;
  }

 private:
  // Holds the shard that was read last, so that it is verified only once.
  struct VerifiedShard {
    Mutex mu;
    Digest digest ABSL_GUARDED_BY(mu);
    std::shared_ptr<const std::string> content ABSL_GUARDED_BY(mu);
  };

  explicit ServedFiles(RunContext& run) : run_(&run) {}
  absl::StatusOr<ServedFile> FindVersionFile(const Digest& digest) const;
  absl::StatusOr<FileRef> Add(const std::string& path);
  const EvalSet* FindSet(const Digest& digest) const;

  RunContext* run_;
  std::optional<FileRef> eval_shard_;
  std::vector<std::pair<std::string, FileRef>> tokenizer_files_;
  std::map<Digest, ServedFile> inputs_;
  std::shared_ptr<VerifiedShard> verified_ = std::make_shared<VerifiedShard>();
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_SERVED_FILES_H_
