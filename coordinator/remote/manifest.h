// The list of a file's slices.
#ifndef COORDINATOR_REMOTE_MANIFEST_H_
#define COORDINATOR_REMOTE_MANIFEST_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/bucket/bucket.h"
#include "common/bucket/slice_transfer.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"
#include "coordinator/core/facts.h"
#include "coordinator/remote/object_names.h"
#include "coordinator/store/version_store.h"

namespace diloco {

// Whether a read found its object missing or altered.
inline bool IsLoss(const absl::Status& status) {
  return absl::IsNotFound(status) || absl::IsDataLoss(status);
}

// Whether the error is about that slice of a version's file.
bool NamesSlice(const absl::Status& status, const std::string& directory,
                size_t index);

struct SliceManifest {
  struct Entry {
    Digest digest;
    uint64_t bytes = 0;
    uint32_t attempt = 0;
  };

  std::string directory;
  // For the outer state, too, `elements` are those of the fragment. Each of its
  // slices is laid out by OuterStateLayout for one slice of the model.
  PartHeader header;
  std::vector<Entry> slices;

  std::vector<Digest> Digests() const;
  // What the journal records of a version's file.
  FileRef Ref() const;
  SliceLink Link(Bucket& bucket, size_t index) const;
  LocatedFile Locate(Bucket& bucket, size_t first) const;

  std::string Encode() const;
  // DATA_LOSS names `name`.
  static absl::StatusOr<SliceManifest> Decode(absl::string_view bytes,
                                              absl::string_view name);
};

// Reads the manifest that a cache holds in place of a version's file.
absl::StatusOr<SliceManifest> LoadManifest(FileSystem* fs,
                                           const std::string& path);
// Reads the manifest of the update with that UploadName.
absl::StatusOr<SliceManifest> ReadUpdateManifest(Bucket& bucket,
                                                 const std::string& name);
// Writes it to the store, and then to the state directory if it can.
absl::Status SaveManifest(Bucket& bucket, FileSystem* fs,
                          const std::string& dir, const VersionPart& part,
                          const SliceManifest& manifest);
absl::Status WriteLocalManifest(FileSystem* fs, const std::string& dir,
                                const VersionPart& part,
                                const std::string& bytes);

// Joins the slices into a part file at `path`.
absl::Status DownloadSliced(Bucket& bucket, const SliceManifest& manifest,
                            FileSystem* fs, const std::string& path);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_MANIFEST_H_
