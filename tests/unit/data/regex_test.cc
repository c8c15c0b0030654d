// Regular expressions of tokenizer.json: refused by name, or as Oniguruma has
// them; those without an end give up.
#include "common/tokenizer/regex.h"

#include <string>
#include <vector>

#include "tests/support/catch.h"

namespace diloco {
namespace {

std::string FirstMatch(const std::string& pattern, const std::string& text) {
  const auto regex = Regex::Compile(pattern);
  INFO(regex.status().ToString());
  REQUIRE(regex.ok());
  RegexScratch scratch;
  size_t begin = 0;
  size_t end = 0;
  if (!regex->Find(text, 0, &scratch, &begin, &end)) return "none";
  return text.substr(begin, end - begin);
}

TEST_CASE("classes are Unicode's") {
  CHECK(FirstMatch(R"(\s+)", "a\u00a0\u2029 b") == "\u00a0\u2029 ");
  // No white space since Unicode 6.3.
  CHECK(FirstMatch(R"(\s+)", "a\u180eb") == "none");
  CHECK(FirstMatch(R"([^\s\p{L}]+)", "a\u180eb") == "\u180e");
  CHECK(FirstMatch(R"(\d{1,3})", "x12345") == "123");
  CHECK(FirstMatch(R"((?i:'s))", "it'\u017f") == "'\u017f");
  CHECK(FirstMatch(R"(a$)", "ba\nc") == "a");
}

TEST_CASE("C2.2 what the two syntaxes read differently is refused") {
  for (const auto& [pattern, what] :
       std::vector<std::pair<std::string, std::string>>{
           {R"(\w+)", "escape"},
           {R"(\h)", "escape"},
           {R"(\p{Han}+)", "the property Han"},
           {R"([a-z&&[^b]])", "&&"},
           {R"([[:alpha:]])", "a class in a class"},
           {R"(\p{N}{1,3}+)", "{n,m}+"},
           {R"(a{,3})", "a brace"},
           {R"((?i)a)", "group"},
           {R"((?m:.))", "group"},
           {R"((a)", "no valid Regex"},
           {R"([a)", "an unclosed character class"},
           {R"(\pL)", "a property without braces"},
           {R"(\)", "escape"}}) {
    const absl::Status status = Regex::Compile(pattern).status();
    INFO(pattern << ": " << status.ToString());
    CHECK(status.code() == absl::StatusCode::kInvalidArgument);
    CHECK_THAT(std::string(status.message()), Catch::Contains(what));
  }
}

TEST_CASE("a pattern that does not come to an end gives up") {
  const auto regex = Regex::Compile("(a|aa)+$");
  REQUIRE(regex.ok());
  RegexScratch scratch;
  size_t begin = 0;
  size_t end = 0;
  CHECK_FALSE(
      regex->Find(std::string(60, 'a') + "!", 0, &scratch, &begin, &end));
  CHECK(scratch.status.code() == absl::StatusCode::kResourceExhausted);
}

}  // namespace
}  // namespace diloco
