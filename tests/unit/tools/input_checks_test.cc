// Tests the checks on unfinished.json and on the hub's listing of a dataset.
#include <string>

#include "absl/strings/str_replace.h"
#include "common/hub/hub_listing.h"
#include "common/text/unfinished.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("an unfinished.json that is nested too deeply is refused") {
  const std::string deep =
      std::string(1 << 20, '[') + std::string(1 << 20, ']');
  const std::string text = absl::StrReplaceAll(
      UnfinishedToJson({}), {{"\"replaced\": []", "\"replaced\": " + deep}});
  const absl::Status status = ParseUnfinished("a.json", text).status();
  REQUIRE(absl::IsInvalidArgument(status));
  CHECK_THAT(std::string(status.message()), Catch::Contains("nested"));
}

TEST_CASE("no path in a listing leads out of its repository") {
  const auto lists = [](const std::string& path) {
    return ParseTreeReply(R"([{"type": "file", "path": ")" + path + "\"}]", "")
        .ok();
  };
  CHECK(lists("data/..a"));
  CHECK_FALSE(lists("../a"));
  CHECK_FALSE(lists("..\\u0000a"));
}

}  // namespace
}  // namespace diloco
