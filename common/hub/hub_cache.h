// Reads and records what the Hugging Face cache knows about a model: the commit
// of a revision, and whether its snapshot is complete. huggingface_hub fills a
// snapshot file by file, so a file that is not there may still be part of the
// model.
#ifndef COMMON_HUB_HUB_CACHE_H_
#define COMMON_HUB_HUB_CACHE_H_

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/hub/hub_name.h"
#include "common/io/file_system.h"

namespace diloco {

// Returns those of a repository's `files` that make up its configuration and
// tokenizer.
std::vector<std::string> FilesBesideWeights(const std::set<std::string>& files);

// Returns the safetensors files that the snapshot `dir` needs according to its
// index, or model.safetensors if it is not sharded.
absl::StatusOr<std::vector<std::string>> WeightFiles(FileSystem* fs,
                                                     const std::string& dir);

// Returns `name` with its revision resolved to a commit, or nullopt if the
// cache has no snapshot of that revision.
std::optional<HubName> CachedCommit(FileSystem* fs, HubName name);
absl::Status RecordCommit(const HubName& name, const std::string& commit);

// Notes that the revision of `name` should move to `commit` once that has its
// weights. The note lapses if anything else moves the revision first.
absl::Status DeferCommit(const HubName& name, const std::string& commit);
// Returns `name` with the commit that was deferred for it, if there is one.
std::optional<HubName> DeferredCommit(FileSystem* fs, HubName name);
// Moves every revision that waits for this commit.
absl::Status RecordDeferredCommit(const HubName& pinned);

// Marks the configuration and tokenizer files that are not among `files` as
// absent from this commit, as huggingface_hub does.
absl::Status RecordAbsentFiles(const HubName& pinned,
                               const std::set<std::string>& files);

struct SnapshotGaps {
  // The configuration and tokenizer files that are neither cached nor known to
  // be absent from the commit.
  std::vector<std::string> files;
  bool certain = false;  // A cached listing shows that `files` exist.
};
SnapshotGaps FindSnapshotGaps(FileSystem* fs, const HubName& pinned);

}  // namespace diloco

#endif  // COMMON_HUB_HUB_CACHE_H_
