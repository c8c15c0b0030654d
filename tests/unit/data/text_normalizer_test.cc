// Rules of others that would break what relies on them.
#include <nlohmann/json.hpp>
#include <string>

#include "common/tokenizer/charsmap.h"
#include "common/tokenizer/tokenizer.h"
#include "tests/support/catch.h"
#include "tests/support/source_path.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

TEST_CASE("compiled rules that lead into a character are none") {
  // The letter a has a rule, whose text begins at byte 1 of these.
  const auto units = [](uint32_t text_at) {
    std::string bytes;
    for (const uint32_t word : {12u, 0x60u << 10, 3u << 10 | 0x161, text_at}) {
      for (int i = 0; i < 4; ++i) {
        bytes.push_back(static_cast<char>(word >> 8 * i));
      }
    }
    return bytes + std::string("\xC3\xA9\0", 3);
  };
  std::string out;
  Charsmap::Parse(units(0))->Apply("abc", &out);
  CHECK(out ==
        "\xC3\xA9"
        "bc");
  out.clear();
  Charsmap::Parse(units(1))->Apply("abc", &out);
  CHECK(out == "abc");
}

TEST_CASE("C2.2 a Replace that matches between characters ends with an error") {
  FileSystem* const fs = FileSystem::Posix();
  const TempDir dir;
  auto json = nlohmann::json::parse(
      *ReadFile(fs, testing::GoldenPath("tokenizers/llama3.json")));
  for (const char* content : {"", " "}) {
    json["normalizer"] = {{"type", "Replace"},
                          {"pattern", {{"Regex", "(?=[0-9])"}}},
                          {"content", content}};
    const auto tokenizer = OpenTokenizer(fs, dir.Write("t.json", json.dump()));
    INFO(tokenizer.status().ToString());
    REQUIRE(tokenizer.ok());
    CHECK((*tokenizer)->Encode("none here").ok());
    CHECK_THAT(std::string((*tokenizer)->Encode("1 and 2").status().message()),
               Catch::Contains("matches an empty text"));
  }
}

}  // namespace
}  // namespace diloco
