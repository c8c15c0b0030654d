#include "coordinator/runtime/leader/store_trials.h"

#include "common/base/status_macros.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/remote/manifest.h"
#include "coordinator/remote/retention.h"
#include "coordinator/runtime/leader/store_aggregator.h"

namespace diloco {

absl::StatusOr<StoreTrial> SignStoreTrial(const RunContext& run) {
  if (run.store == nullptr) return StoreTrial();
  VersionPart newest = RetainedParts(run.versions, 0).back();
  newest.kind = VersionPart::kTheta;
  ASSIGN_OR_RETURN(const SliceManifest manifest,
                   run.store->manifests().Load(newest));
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
