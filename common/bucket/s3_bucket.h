// The Bucket in an S3-compatible store.
#ifndef COMMON_BUCKET_S3_BUCKET_H_
#define COMMON_BUCKET_S3_BUCKET_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "common/bucket/bucket.h"
#include "common/bucket/store_location.h"

namespace diloco {

// An object's URL is ORIGIN ROOT / PREFIX KEY.
struct S3Address {
  std::string origin, root, prefix;
};

// Uses `location` as it is, without the AWS_* variables.
absl::StatusOr<S3Address> AddressOfBucket(const StoreLocation& location);

// Finds the keys, and renews them on a thread of its own. It sends no request
// yet.
absl::StatusOr<std::unique_ptr<Bucket>> OpenS3Bucket(
    const StoreLocation& location);

}  // namespace diloco

#endif  // COMMON_BUCKET_S3_BUCKET_H_
