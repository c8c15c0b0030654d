// The files that callers fetch by digest: the run's versions, its evaluation
// shard and its tokenizer.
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

// Thread-safe after Load.
class ServedFiles {
 public:
  static absl::StatusOr<ServedFiles> Load(RunContext& run);

  // A version's file is pinned for its reader.
  absl::StatusOr<ServedFile> Find(const Digest& digest) const;
  // Lists no slices for a file that only Find has.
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

  RunContext* run_;
  std::optional<FileRef> eval_shard_;
  std::vector<std::pair<std::string, FileRef>> tokenizer_files_;
  std::map<Digest, ServedFile> inputs_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_SERVED_FILES_H_
