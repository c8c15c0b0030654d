// Reads AWS's credentials and config files, and the output of a
// credential_process. These functions do no I/O. Their errors quote none of the
// text, because it holds secrets.
#ifndef COMMON_BUCKET_AWS_PROFILE_H_
#define COMMON_BUCKET_AWS_PROFILE_H_

#include <map>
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
  bool found = false;   // The file has the section.
  AwsKeys keys;         // Both the id and the secret, or neither.
  std::string process;  // The shell command of credential_process.
  // The profile's other keys. A nested one is named like "s3.addressing_style".
  std::map<std::string, std::string> settings;

  std::string Get(const std::string& key) const;
};

// Reads the section [NAME] or [KIND NAME]. A value may stand in quotes, and a
// comment may follow it after a space.
absl::StatusOr<AwsProfile> ParseAwsProfile(absl::string_view text,
                                           absl::string_view name,
                                           absl::string_view kind = "profile");

// Reads the JSON that a credential_process prints.
absl::StatusOr<AwsKeys> ParseProcessKeys(absl::string_view text);

}  // namespace diloco

#endif  // COMMON_BUCKET_AWS_PROFILE_H_
