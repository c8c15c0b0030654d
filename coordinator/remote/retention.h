// Which files of its versions a store run retains. The journal alone says so:
// each published version records the files that go with its publication.
//
// In these functions, the parts of version 0 have round 0.
// ManifestCache::NameInStore finds the number under which they are stored.
#ifndef COORDINATOR_REMOTE_RETENTION_H_
#define COORDINATOR_REMOTE_RETENTION_H_

#include <cstdint>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "common/bucket/bucket.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/store/version_store.h"

namespace diloco {

const FileRef& FileOfKind(const VersionEntry& entry, VersionPart::Kind kind);

// Returns what the journal records of the part, or nothing if the run does not
// retain it. A part of another round than its version's is not retained.
std::optional<FileRef> RetainedFile(const VersionStore& versions,
                                    const VersionPart& part);
// Returns them in ascending order, so the last is of the newest version.
std::vector<VersionPart> RetainedParts(const VersionStore& versions,
                                       uint32_t fragment);

// Whether the fragment has no later version than the part's.
bool IsNewest(const VersionStore& versions, const VersionPart& part);

// The versions of one fragment whose files are being downloaded.
struct HeldVersions {
  std::set<uint64_t> snapshots = {}, changes = {};
  std::optional<uint64_t> all_up_to = {};
};

// `retained` is a result of RetainedParts, whose order is kept.
std::vector<VersionPart> PartsToDrop(const std::vector<VersionPart>& retained,
                                     const KeptFiles& kept,
                                     const HeldVersions& held);

// `prune` cannot write to the journal, so it leaves this object for each kept
// model that it deletes. That tells a deletion from a loss.
std::string PrunedMark(const ModelVersion& model);
// Returns those of `models` that have such a mark.
absl::StatusOr<std::vector<KeptModel>> PrunedAmong(
    Bucket& bucket, std::vector<KeptModel> models);

// Adds the parts of one fragment to a journal record. A snapshot goes whole.
void AddDropped(const std::vector<VersionPart>& parts, DroppedFiles& dropped);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_RETENTION_H_
