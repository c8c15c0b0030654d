// The cases in which the programs' syntax differs from CLI11's defaults.
#include "common/flags/arguments.h"

#include <map>
#include <string>
#include <vector>

#include "tests/support/catch.h"

namespace diloco {
namespace {

struct ParsedFlags {
  std::string in = "default";
  std::string prompt = "default";
  uint64_t parts = 1;
  uint64_t tokens = 0;
  double rate = 0.5;
  bool fast = false;
  bool force = false;
  std::string reply;
  std::string error;
};

ParsedFlags ParseFlags(std::vector<std::string> args) {
  ParsedFlags parsed;
  CLI::App app("Tests.", "program");
  app.require_subcommand(0, 1);
  app.add_subcommand("other");
  CLI::App& command = *app.add_subcommand("test");
  AddList(command, "--in", parsed.in, "input")->required();
  command.add_option("--prompt", parsed.prompt, "prompt")->take_last();
  AddCount(command, "--parts", parsed.parts, "parts", 1, 8, 6);
  AddCount(command, "--tokens", parsed.tokens, "tokens");
  AddReal(command, "--rate", parsed.rate, "rate");
  command.add_flag("--fast", parsed.fast, "fast");
  command.add_flag("--force", parsed.force, "force")->check(TakesNoValue);
  command.footer("example:\n  program test  --in x\n");
  args.insert(args.begin(), "test");
  const absl::StatusOr<std::string> reply = ParseArguments(app, args);
  parsed.reply = reply.value_or("");
  parsed.error = std::string(reply.status().message());
  return parsed;
}

TEST_CASE("flags take both forms and keep defaults") {
  const ParsedFlags a = ParseFlags({"--in", "x", "--parts=3", "--fast"});
  REQUIRE(a.error.empty());
  CHECK(a.in == "x");
  CHECK(a.parts == 3);
  CHECK(a.rate == 0.5);
  CHECK(a.fast);
  const ParsedFlags b =
      ParseFlags({"--in=a=b", "--fast=false", "--rate", "1e-3"});
  REQUIRE(b.error.empty());
  CHECK(b.in == "a=b");
  CHECK_FALSE(b.fast);
  CHECK(b.rate == 1e-3);
}

TEST_CASE("a count is decimal, and may have a suffix or be auto") {
  CHECK(ParseFlags({"--in", "x", "--tokens", "2B"}).tokens == 2'000'000'000);
  CHECK(ParseFlags({"--in", "x", "--tokens", "010"}).tokens == 10);
  CHECK(ParseFlags({"--in", "x", "--parts", "auto"}).parts == 6);
}

TEST_CASE("a flag's value is taken as it is written") {
  for (const std::string value :
       {"", "-", "-1", "--", "--force", "--in=", "[a,b]", "[[11]]", "{}", "a=b",
        "\"a b\"", "%%", "++", "other"}) {
    INFO(value);
    const ParsedFlags apart =
        ParseFlags({"--in", value, "--prompt", value, "--fast"});
    const ParsedFlags joined =
        ParseFlags({"--in=" + value, "--prompt=" + value, "--fast"});
    for (const ParsedFlags& parsed : {apart, joined}) {
      REQUIRE(parsed.error.empty());
      CHECK(parsed.in == value);
      CHECK(parsed.prompt == value);
      CHECK(parsed.fast);
    }
  }
}

TEST_CASE("a list takes the words that follow it, and grows when repeated") {
  CHECK(ParseFlags({"--in", "a", "other", "[1,2]", "--fast", "--in=b"}).in ==
        "a,other,[1,2],b");
}

TEST_CASE("a wrong argument is named") {
  const std::map<std::string, std::string> messages = {
      {"--force=", "--force: this flag takes no value."},
      {"--force=false", "--force: this flag takes no value."},
      {"--fast=", R"(--fast: "" is not true or false.)"},
      {"--fast=maybe", R"(--fast: "maybe" is not true or false.)"},
      {"--parts", "--parts needs a value."},
      {"--parts=-1", R"(--parts: "-1" is not a whole number from 0.)"},
      {"--parts=3x", R"(--parts: "3x" is not a whole number from 0.)"},
      {"--parts=0", "--parts is 0, expected 1 to 8."},
      {"--parts=9", "--parts is 9, expected 1 to 8."},
      {"--tokens=auto", R"(--tokens: "auto" is not a whole number from 0.)"},
      {"--rate=", R"(--rate: "" is not a number.)"},
      {"--rate=\x1b", R"(--rate: "\x1b" is not a number.)"},
      {"--promt=a", "unknown flag --promt; did you mean --prompt?"},
      {"-force", "unknown flag -force; did you mean --force?"},
      {"--", "unknown flag --."},
      {"elsewhere", "unexpected argument elsewhere."}};
  for (const auto& [arg, message] : messages) {
    CHECK(ParseFlags({"--in", "x", "--prompt", "p", arg}).error ==
          message + " See program test --help");
  }
}

TEST_CASE("a typo is reported before the required flag that it hides") {
  CHECK_THAT(ParseFlags({}).error, Catch::StartsWith("--in is required."));
  CHECK_THAT(ParseFlags({"--im", "x"}).error,
             Catch::StartsWith("unknown flag --im; did you mean --in?"));
}

TEST_CASE("--help prints the help, whatever else the line has") {
  for (const char* before : {"--in", "--parts=0", "--bogus"})
    CHECK_THAT(ParseFlags({before, "--help"}).reply,
               Catch::Contains("--parts"));
}

TEST_CASE("help needs no required flag, and ends with the footer as written") {
  CHECK_THAT(ParseFlags({"--help"}).reply,
             Catch::Contains("--parts") &&
                 Catch::EndsWith("\n\nexample:\n  program test  --in x\n"));
}

}  // namespace
}  // namespace diloco
