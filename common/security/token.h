// Encodes and parses join tokens. A token is one word: "diloco1." and then, in
// URL-safe base64, the CA's fingerprint, the secret, the address and a
// checksum.
#ifndef COMMON_SECURITY_TOKEN_H_
#define COMMON_SECURITY_TOKEN_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/io/digest.h"

namespace diloco {

inline constexpr size_t kTokenSecretBytes = 24;
inline constexpr uint64_t kMostTokenUses = 1'000'000;
inline constexpr char kTokenVariable[] = "DILOCO_JOIN_TOKEN";

struct JoinToken {
  Digest authority;
  std::string secret;
  std::string address;  // HOST:PORT.
};

std::string EncodeToken(const JoinToken& token);
// Ignores white space, which mail and chat programs insert. An error never
// quotes the text.
absl::StatusOr<JoinToken> ParseToken(absl::string_view text);

}  // namespace diloco

#endif  // COMMON_SECURITY_TOKEN_H_
