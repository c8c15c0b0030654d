// Finds the files that callers fetch by digest: the run's versions, its
// validation shards and its tokenizer.
#ifndef COORDINATOR_RUNTIME_SERVED_FILES_H_
#define COORDINATOR_RUNTIME_SERVED_FILES_H_

#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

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
  const std::optional<FileRef>& eval_shard() const { return eval_shard_; }
  const std::vector<std::pair<std::string, FileRef>>& tokenizer_files() const {
    return tokenizer_files_;
  }

 private:
  explicit ServedFiles(RunContext& run) : run_(&run) {}
  absl::StatusOr<ServedFile> FindVersionFile(const Digest& digest) const;
  absl::StatusOr<FileRef> Add(const std::string& path);
  const EvalSet* FindSet(const Digest& digest) const;

  RunContext* run_;
  std::optional<FileRef> eval_shard_;
  std::vector<std::pair<std::string, FileRef>> tokenizer_files_;
  std::map<Digest, ServedFile> inputs_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_SERVED_FILES_H_
