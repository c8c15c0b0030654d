#include "common/security/token.h"

#include "absl/strings/ascii.h"
#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"

namespace diloco {
namespace {

constexpr absl::string_view kTokenPrefix = "diloco1.";
constexpr size_t kFingerprintBytes = 32;
constexpr size_t kChecksumBytes = 4;
constexpr size_t kLongestToken = 1024;

}  // namespace

std::string EncodeToken(const JoinToken& token) {
  const std::string body =
      token.authority.ToBytes() + token.secret + token.address;
  return absl::StrCat(kTokenPrefix, absl::WebSafeBase64Escape(
                                        body + Sha256(body).ToBytes().substr(
                                                   0, kChecksumBytes)));
}

absl::StatusOr<JoinToken> ParseToken(absl::string_view text) {
  std::string word(text.substr(0, kLongestToken));
  std::erase_if(word, absl::ascii_isspace);
  absl::string_view encoded = word;
  if (text.size() > kLongestToken ||
      !absl::ConsumePrefix(&encoded, kTokenPrefix)) {
    return absl::InvalidArgumentError(
        absl::StrCat("this is not a join token: `dilococtl invite` prints one, "
                     "and it starts with ",
                     kTokenPrefix));
  }
  constexpr size_t kHead = kFingerprintBytes + kTokenSecretBytes;
  std::string body;
  if (absl::WebSafeBase64Unescape(encoded, &body) &&
      body.size() > kHead + kChecksumBytes) {
    JoinToken token = {
        *Digest::FromBytes(body.substr(0, kFingerprintBytes)),
        body.substr(kFingerprintBytes, kTokenSecretBytes),
        body.substr(kHead, body.size() - kHead - kChecksumBytes)};
    if (EncodeToken(token) == word) return token;
  }
  return absl::InvalidArgumentError(
      "the join token is cut short or mistyped; copy all of it again");
}

}  // namespace diloco
