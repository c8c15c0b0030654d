// Describes where a run's objects are kept: the run file's section `store`.
#ifndef COMMON_BUCKET_STORE_LOCATION_H_
#define COMMON_BUCKET_STORE_LOCATION_H_

#include <cstdint>
#include <string>

#include "absl/strings/string_view.h"
#include "absl/time/time.h"

namespace diloco {

struct StoreLocation {
  // s3://BUCKET/PREFIX or gs://BUCKET/PREFIX; empty without a store.
  std::string url;
  // If these three fields are empty, the usual AWS_* variables apply.
  std::string endpoint, region, credentials;
  absl::Duration takeover_after = absl::Seconds(30);
  // Selects whether a URL has the bucket in its path or in its host name. The
  // marker file of the local cache stores these numbers, so they must not
  // change.
  enum Addressing : uint32_t { kAuto = 0, kPath = 1, kVirtual = 2 };
  Addressing addressing = kAuto;
};

inline constexpr char kGoogleEndpoint[] = "https://storage.googleapis.com";

// Returns the bucket of a store's URL, or the host and port of an endpoint.
std::string AuthorityOfUrl(absl::string_view url);
// Returns whether the bucket's name is made of lower-case letters, digits, dots
// and hyphens, so that it can stand in a host name.
bool FitsHostName(absl::string_view bucket);
bool IsIpEndpoint(absl::string_view endpoint);

// Each returns what is wrong with the text, or "" if nothing is.
std::string StoreUrlProblem(absl::string_view url);
std::string EndpointProblem(absl::string_view endpoint);

}  // namespace diloco

#endif  // COMMON_BUCKET_STORE_LOCATION_H_
