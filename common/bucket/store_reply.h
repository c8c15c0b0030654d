// Interprets what an S3-compatible store, or a proxy in front of it, answers.
// These functions do no I/O, and accept any bytes.
#ifndef COMMON_BUCKET_STORE_REPLY_H_
#define COMMON_BUCKET_STORE_REPLY_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"

namespace diloco {

// Describes a reply with an HTTP status of 300 or more.
struct StoreRefusal {
  long http_status = 0;
  absl::string_view body = {};
  bool of_write = false;
  std::string region = "";  // The header x-amz-bucket-region.
  // The reply's Date header differs from this machine's clock by this much.
  absl::Duration skew = absl::ZeroDuration();
};

// Returns one of the errors of url_client.h, with advice that depends on the
// store's error code. The error never quotes the store's own message, which may
// hold the signature.
absl::Status StatusOfRefusal(const StoreRefusal& refusal);

// Holds one page of a ListObjectsV2 reply.
struct StoreListing {
  std::vector<std::string> keys;  // The run's prefix is removed.
  std::string next;               // The token of the next page, if any.
};

// Returns FAILED_PRECONDITION for a reply that is malformed, is cut off or has
// keys outside `prefix`, because the caller would conclude that the objects it
// does not list were deleted.
absl::StatusOr<StoreListing> ParseListing(absl::string_view xml,
                                          absl::string_view prefix);

// Returns the text of each <name> element, at any depth, up to the first syntax
// error.
std::vector<std::string> XmlTexts(absl::string_view xml,
                                  absl::string_view name);

}  // namespace diloco

#endif  // COMMON_BUCKET_STORE_REPLY_H_
