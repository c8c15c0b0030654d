// Reads AWS's credentials and config files, and the output of a
// credential_process. These functions do no I/O. Their errors quote none of the
// text, because it holds secrets.
#ifndef COMMON_BUCKET_AWS_PROFILE_H_
#define COMMON_BUCKET_AWS_PROFILE_H_

#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/time/time.h"

namespace diloco {

struct AwsKeys {
  std::string id, secret;
  std::string token = "";  // Only temporary keys have a session token.
  absl::Time expires = absl::InfiniteFuture();
};

// Holds one profile. A field that the file does not set is empty.
struct AwsProfile {
  AwsKeys keys;         // It has both the id and the secret, or neither.
  std::string process;  // The shell command of credential_process.
  std::string region;
  bool needs_cli = false;  // The profile uses a role or single sign-on.
};

// Reads the section [NAME] or [profile NAME]. A value may stand in quotes, and
// a comment may follow it after a space.
absl::StatusOr<AwsProfile> ParseAwsProfile(absl::string_view text,
                                           absl::string_view name);

// Reads the JSON that a credential_process prints.
absl::StatusOr<AwsKeys> ParseProcessKeys(absl::string_view text);

}  // namespace diloco

#endif  // COMMON_BUCKET_AWS_PROFILE_H_
