// Resolves the AWS_* variables and AWS's files as the AWS CLI does. A setting
// that would change the keys or the address, and that is not supported, is
// refused by its name.
#ifndef COMMON_BUCKET_AWS_CONFIG_H_
#define COMMON_BUCKET_AWS_CONFIG_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/bucket/aws_profile.h"
#include "common/bucket/store_location.h"

namespace diloco {

// Returns a profile that has keys or a process. If `file` is not empty, it
// replaces both of AWS's files and the keys in the environment.
absl::StatusOr<AwsProfile> FindAwsKeys(const std::string& file);

struct ResolvedLocation {
  StoreLocation location;  // The endpoint is empty only for AWS itself.
  std::string ca_bundle;   // The profile's CA bundle; may be empty.
};

// Fills in what the run file leaves open.
absl::StatusOr<ResolvedLocation> ResolveLocation(const StoreLocation& given);

}  // namespace diloco

#endif  // COMMON_BUCKET_AWS_CONFIG_H_
