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
  std::string token = "";  // Of temporary keys.
  absl::Time expires = absl::InfiniteFuture();
};

// Whatever the file does not set is empty.
struct AwsProfile {
  AwsKeys keys;         // Both the id and the secret, or neither.
  std::string process;  // A command for the shell.
  std::string region;
  bool needs_cli = false;  // It names a role or a single sign-on.
};

// Reads the section [NAME] or [profile NAME]. A value may stand in quotes, and
// a comment may follow it after a space.
absl::StatusOr<AwsProfile> ParseAwsProfile(absl::string_view text,
                                           absl::string_view name);

// Reads the JSON that a credential_process prints.
absl::StatusOr<AwsKeys> ParseProcessKeys(absl::string_view text);

}  // namespace diloco

#endif  // COMMON_BUCKET_AWS_PROFILE_H_
