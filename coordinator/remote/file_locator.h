// Gives readers the URLs of a version's slices. A reader that cannot use a
// slice asks for it again, whatever its release. That has the slice checked,
// and the reader waits while it is repaired.
#ifndef COORDINATOR_REMOTE_FILE_LOCATOR_H_
#define COORDINATOR_REMOTE_FILE_LOCATOR_H_

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "common/base/mutex.h"
#include "coordinator/remote/download_holds.h"
#include "coordinator/remote/manifest_cache.h"
#include "coordinator/remote/mender.h"

namespace diloco {

// Thread-safe.
class FileLocator {
 public:
  FileLocator(Bucket& bucket, const VersionStore& versions,
              ManifestCache& manifests, Mender& mender, DownloadHolds& holds)
      : bucket_(bucket),
        versions_(versions),
        manifests_(manifests),
        mender_(mender),
        holds_(holds) {}

  // Implements Coordinator::LocateFile. NOT_FOUND asks the reader to resolve
  // again, and UNAVAILABLE to repeat the call.
  absl::StatusOr<LocatedFile> Locate(const std::string& reader,
                                     const Digest& digest, uint32_t first);
  // Forgets the readers of files that are no longer retained.
  void ForgetDropped();

 private:
  struct Reading {
    uint64_t next = 0;  // The slice that it asks for next if all goes well.
    std::shared_ptr<const Mender::Suspicion> suspicion;
  };

  std::optional<VersionPart> NewestPartWith(const Digest& digest) const;
  // Returns an error while the reader must not use the slice.
  absl::Status CheckIfRepeated(const std::string& reader,
                               const VersionPart& part, uint32_t first,
                               bool lacks_manifest);

  Bucket& bucket_;
  const VersionStore& versions_;
  ManifestCache& manifests_;
  Mender& mender_;
  DownloadHolds& holds_;
  Mutex mu_;
  std::map<VersionPart, std::map<std::string, Reading>> readings_
      ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_FILE_LOCATOR_H_
