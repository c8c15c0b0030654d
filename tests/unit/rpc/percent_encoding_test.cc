#include "common/security/percent_encoding.h"

#include <string>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_format.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

// A store refuses a signature over any other encoding.
TEST_CASE("every byte is percent-encoded as S3's signatures require") {
  for (int byte = 0; byte < 256; ++byte) {
    const std::string text(1, static_cast<char>(byte));
    const bool plain =
        absl::ascii_isalnum(text[0]) || absl::StrContains("-._~", text[0]);
    const std::string encoded = plain ? text : absl::StrFormat("%%%02X", byte);
    CHECK(PercentEncode(text) == encoded);
    CHECK(PercentDecode(encoded) == text);
  }
  CHECK(PercentEncodePath("/a b//%2F+") == "/a%20b//%252F%2B");
  CHECK(PercentDecode("a+%zz%4") == "a+%zz%4");
}

TEST_CASE("percent-encoding takes a text of any length") {
  const absl::string_view empty("behind its end", 0);
  CHECK(PercentEncode(empty).empty());
  CHECK(PercentDecode(empty).empty());
  const std::string blanks(9'000'000, ' ');
  CHECK(PercentEncode(blanks).size() == 3 * blanks.size());
}

}  // namespace
}  // namespace diloco
