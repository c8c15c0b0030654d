// Describes where a run's objects are kept. It holds the section `store` of the
// run file.
#ifndef COMMON_BUCKET_STORE_LOCATION_H_
#define COMMON_BUCKET_STORE_LOCATION_H_

#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"
#include "absl/time/time.h"

namespace diloco {

struct StoreLocation {
  std::string url;  // s3://BUCKET/PREFIX; empty for a run without a store.
  // If these are empty, the usual AWS_* variables apply.
  std::string endpoint, region, credentials;
  absl::Duration takeover_after = absl::Seconds(30);
  // Selects whether a URL has the bucket in its path or in its host name. The
  // marker file of the local cache stores these numbers, so they must not
  // change.
  enum Addressing : uint32_t { kAuto = 0, kPath = 1, kVirtual = 2 };
  Addressing addressing = kAuto;
};

// Each returns what is wrong with the text, or "" if nothing is.
std::string StoreUrlProblem(absl::string_view url);
std::string EndpointProblem(absl::string_view endpoint);

}  // namespace diloco

#endif  // COMMON_BUCKET_STORE_LOCATION_H_
