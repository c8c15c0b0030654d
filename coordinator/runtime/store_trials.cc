#include "coordinator/runtime/store_trials.h"

#include "common/base/status_macros.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/remote/manifest.h"

namespace diloco {

absl::StatusOr<StoreTrial> SignStoreTrial(const RunContext& run) {
  if (run.store == nullptr) return StoreTrial();
  const FileRef newest = run.versions.ReadIndex([](const VersionIndex& index) {
    FileRef file;
    for (const auto& [key, entry] : index.versions) {
      if (key.first == 0 && entry.theta_image.bytes > 0)
        file = entry.theta_image;
    }
    return file;
  });
  ASSIGN_OR_RETURN(const SliceManifest manifest,
                   LoadManifest(run.options.fs, run.versions, newest));
  PartHeader update = manifest.header;
  update.codec = run.options.policy.codec_up;
  const uint64_t bytes = SliceBytes(update, 0);
  Bucket& bucket = run.options.store->bucket();
  const std::string key =
      SliceObject(UploadName(0, 0, "doctor", Digest()), 0, 0);
  return StoreTrial{manifest.Link(bucket, 0), bucket.CreateUrl(key, bytes),
                    bytes};
}

}  // namespace diloco
