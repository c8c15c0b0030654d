// Valid run files that get a warning.
#include <algorithm>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "coordinator/config/config.h"
#include "tests/support/catch.h"
#include "tests/unit/config/parse_run.h"

namespace diloco {
namespace {

TEST_CASE("a momentum of 0.9 in a short run warns") {
  const auto warnings = [](const std::string& text) {
    const auto loaded = Parse(text);
    REQUIRE(loaded.ok());
    return loaded->warnings;
  };
  CHECK(warnings(kRunBase).empty());
  const std::string brief = absl::StrReplaceAll(kRunBase, {{"100M", "1M"}});
  REQUIRE(warnings(brief).size() == 1);
  CHECK(absl::StrContains(
      warnings(brief)[0],
      "outer.momentum: momentum 0.9 in a run of about 19 outer steps"));
  CHECK(warnings(brief + "outer: {momentum: 0.5}\n").empty());
  CHECK(warnings(brief + "sync: {interval: 5}\n").empty());
}

TEST_CASE("a way to synchronise that wastes work gives a warning") {
  const auto warnings = [](const char* sync) {
    const auto loaded =
        Parse(absl::StrCat(kRunBase, "sync: {interval: 100, ", sync, "}\n"));
    REQUIRE(loaded.ok());
    return absl::StrJoin(loaded->warnings, "\n");
  };
  CHECK(absl::StrContains(warnings("mix: 1"),
                          "sync.mix: with 1, a worker keeps"));
  CHECK(absl::StrContains(warnings("overlap: 60, mix: 0"), "60 of every 100"));
  CHECK(absl::StrContains(warnings("quorum: 2, min_updates: 3"),
                          "waits for sync.min_updates 3"));
  CHECK(absl::StrContains(warnings("overlap: 21"), "auto keeps them"));
  CHECK(warnings("overlap: 20, mix: 0, quorum: 3, min_updates: 3").empty());
  CHECK(warnings("overlap: 60, mix: 0.5").empty());
  CHECK(absl::StrContains(warnings("down: topk4"), "with outer momentum"));
  CHECK(warnings("preset: sparse").empty());
  CHECK_FALSE(ChangeSettings(Good(kRunBase), {{"sync.up", "topk2"}}).ok());
  for (const char* sync :
       {"preset: sparse, up: fp16", "preset: sparse, mix: 0.5",
        "preset: sparse, merge_rule: sender_mean"}) {
    CHECK(absl::StrContains(warnings(sync), "7 can diverge"));
  }
  CHECK(absl::StrContains(
      warnings("preset: sparse, interval_first: 100000, rounds_first: 9"),
      "use 3 below 200"));
  const RunConfig sparse =
      Good(absl::StrCat(kRunBase, "sync: {preset: sparse}\n"));
  CHECK_FALSE(ChangeSettings(sparse, {{"sync.up", "int8"}}).ok());
  CHECK(ChangeSettings(sparse, {{"sync.up", "int8"}, {"outer.lr", "1"}}).ok());
}

TEST_CASE("keys that others leave without effect give a warning") {
  const auto loaded = Parse(absl::StrCat(
      kRunBase,
      "export: {every: never, keep: 3}\n"
      "guard: {eval_rise: 0.3, action: pause}\neval: {dtype: uint32}\n"));
  REQUIRE(loaded.ok());
  REQUIRE(loaded->warnings.size() == 3);
  CHECK(loaded->warnings.back() ==
        "run.yaml:5:24: export.keep: set, but nothing is exported without "
        "export.every");
  CHECK(Parse(absl::StrCat(kRunBase, "export: {every: 50, keep: 3}\n"))
            ->warnings.empty());
  for (const char* key : {"eval.dtype: set", "guard.eval_rise: set"}) {
    INFO(key);
    CHECK(std::any_of(loaded->warnings.begin(), loaded->warnings.end(),
                      [key](const std::string& warning) {
                        return absl::StrContains(warning, key) &&
                               absl::StrContains(
                                   warning,
                                   "nothing is evaluated without eval.shard");
                      }));
  }
}

}  // namespace
}  // namespace diloco
