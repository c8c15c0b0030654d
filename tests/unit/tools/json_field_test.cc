#include "common/text/json_field.h"

#include <nlohmann/json.hpp>
#include <random>
#include <string>
#include <vector>

#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("the scanner finds a field, also in a nested object") {
  CHECK(ScanJsonField(R"({"a":{"text":"no"}, "text" : "yes"} )", "text")
            .value_or("") == "yes");
  CHECK(ScanJsonField(R"({"b":"no","a":{"b":"yes"}})", "a.b").value_or("") ==
        "yes");
  CHECK(ScanJsonField(R"({"a.b":"yes"})", "a.b").value_or("") == "yes");
}

TEST_CASE("the scanner leaves unusual lines to the library") {
  for (const char* line :
       {R"({"a.b":"x","a.b":"y"})", R"({"a":{"b":"x"},"a":{}})",
        R"({"a":{"b":"x"},"a.b":"y"})", R"({"a.b":null})", R"({"A.B":"x"})",
        R"({"a.b":"x","n":NaN})", R"({"a.b":"x","n":1e999})",
        R"({"a.b":"\ud83d"})", R"({"a.b":"x",})", R"({"a.b":"x"}{})"})
    CHECK_FALSE(ScanJsonField(line, "a.b").has_value());
}

TEST_CASE("the scanner agrees with the library on every damaged line") {
  const std::string whole =
      R"({"n": [0, -10.5e+2, true, false, null, [], {}, {"k": "\n"}], "text": )"
      R"("a longer stretch \"\\\/\b\f\n\r\t \u0041\u00e9\u4E2D\ud83e\udd99."})";
  REQUIRE(ScanJsonField(whole, "text").has_value());
  const auto check = [](const std::string& line) {
    const auto text = ScanJsonField(line, "text");
    if (!text.has_value()) return;
    INFO(line);
    REQUIRE(*text == nlohmann::json::parse(line).at("text").get<std::string>());
  };
  for (size_t at = 0; at < whole.size(); ++at) {
    check(whole.substr(0, at));
    check(std::string(whole).erase(at, 1));
    for (char c = 1; c < 127; ++c) {
      check(std::string(whole).replace(at, 1, 1, c));
      check(std::string(whole).insert(at, 1, c));
    }
  }
}

TEST_CASE("the scanner agrees with the library on random objects") {
  const std::vector<std::string> pieces = {"a",
                                           "eight by",
                                           "\xc3\xa9",
                                           "\xf0\x9f\xa6\x99",
                                           "\x7f",
                                           "\t",
                                           "\"",
                                           "\\",
                                           "\\\\",
                                           "\\\"",
                                           "\\n",
                                           "\\u0000",
                                           "\\u007f",
                                           "\\u0080",
                                           "\\u07ff",
                                           "\\u0800",
                                           "\\uffff",
                                           "\\ud800\\udc00",
                                           "\\udbff\\udfff",
                                           "\\ud800",
                                           "\\udc00"};
  const std::vector<std::string> keys = {"text", "te\\u0078t", "Text", "a", ""};
  std::mt19937 random(1);
  int scanned = 0;
  for (int i = 0; i < 20000; ++i) {
    std::string line = "{";
    for (auto left = 1 + (random() % 3); left > 0; --left) {
      const bool nested = random() % 4 == 0;
      line += "\"" + keys[random() % keys.size()] + "\":";
      line += nested ? R"([{"text":")" : "\"";
      for (auto count = random() % 6; count > 0; --count)
        line += pieces[random() % pieces.size()];
      line += nested ? "\"}]" : "\"";
      line += left > 1 ? "," : "}";
    }
    const auto text = ScanJsonField(line, "text");
    if (!text.has_value()) continue;
    ++scanned;
    INFO(line);
    REQUIRE(*text == nlohmann::json::parse(line).at("text").get<std::string>());
  }
  CHECK(scanned > 1000);
}

}  // namespace
}  // namespace diloco
