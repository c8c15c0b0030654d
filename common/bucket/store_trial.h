// Lets a site test its access to a run's store before it joins. The coordinator
// signs the URLs, and the site requests them with the same client as a worker.
#ifndef COMMON_BUCKET_STORE_TRIAL_H_
#define COMMON_BUCKET_STORE_TRIAL_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "common/bucket/slices.h"

namespace diloco {

struct StoreTrial {
  // A slice of the model. The URL is empty if the run has no store.
  SliceLink download;
  // The upload creates an object that no round reads. The object is as large as
  // one slice of an update.
  std::string upload_url = "";
  uint64_t upload_bytes = 0;
};

// Each returns the measured rate in bytes per second. A transfer that is still
// making progress after ten seconds is cut off and counts as a success.
// TryUpload returns no rate if the object of an earlier trial still exists.
absl::StatusOr<std::optional<double>> TryDownload(UrlClient& client,
                                                  const StoreTrial& trial);
absl::StatusOr<std::optional<double>> TryUpload(UrlClient& client,
                                                const StoreTrial& trial);

}  // namespace diloco

#endif  // COMMON_BUCKET_STORE_TRIAL_H_
