// Lets a site try a run's store before it joins. The coordinator signs the
// URLs, and the site uses them with the client that a worker has.
#ifndef COMMON_BUCKET_STORE_TRIAL_H_
#define COMMON_BUCKET_STORE_TRIAL_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "common/bucket/slices.h"

namespace diloco {

struct StoreTrial {
  SliceLink download;  // A slice of the model. No URL: the run has no store.
  // An object that no round reads, of the size of an update's slice.
  std::string upload_url = "";
  uint64_t upload_bytes = 0;
};

// Each returns the bytes a second. A transfer that is still moving after ten
// seconds is cut off and has passed. An upload gives no rate if the object of
// an earlier trial is still there.
absl::StatusOr<std::optional<double>> TryDownload(UrlClient& client,
                                                  const StoreTrial& trial);
absl::StatusOr<std::optional<double>> TryUpload(UrlClient& client,
                                                const StoreTrial& trial);

}  // namespace diloco

#endif  // COMMON_BUCKET_STORE_TRIAL_H_
