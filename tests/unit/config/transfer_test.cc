// What `sync.transfer: fast` stands for, and what it leaves alone.
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "tests/unit/config/parse_run.h"

namespace diloco {
namespace {

RunConfig WithSync(const std::string& keys, const std::string& more = "") {
  return Good(absl::StrCat(kRunBase, "sync: {", keys, "}\n", more));
}

TEST_CASE("a fast transfer is pipelined, has 4 bits and reads as one round") {
  const RunConfig config = WithSync("transfer: fast", "export: {every: 10}\n");
  CHECK(config.sync.up == Codec::kInt4);
  CHECK(config.sync.down == Codec::kInt4);
  CHECK_FALSE(config.sync.stagger);
  CHECK(config.sync.fragments.count == 16);
  CHECK(MakePolicy(config).whole_rounds);
  CHECK(config.exports.in_rounds);
  CHECK(SettingsText(Good(PrintRunConfig(config))) == SettingsText(config));
}

TEST_CASE("the file's keys override those of a fast transfer") {
  const RunConfig config = WithSync("up: fp16, transfer: fast, fragments: 3");
  CHECK(config.sync.up == Codec::kFp16);
  CHECK(config.sync.down == Codec::kInt4);
  CHECK(config.sync.fragments.count == 3);
  CHECK(WithSync("transfer: fast, down: fp32").sync.down == Codec::kFp32);
  CHECK_FALSE(WithSync("transfer: fast, stagger: true").sync.whole_rounds());
  CHECK_FALSE(WithSync("transfer: fast, fragments: 1").sync.whole_rounds());
}

TEST_CASE("a fast transfer keeps what a preset does better") {
  const RunConfig sparse = WithSync("preset: sparse, transfer: fast");
  CHECK(sparse.sync.up == Codec::kTopk2);
  CHECK(sparse.sync.down == Codec::kTopk4);
  CHECK(sparse.sync.whole_rounds());
  const RunConfig streaming = WithSync("preset: streaming, transfer: fast");
  CHECK(streaming.sync.stagger);
  CHECK(streaming.sync.down == Codec::kInt4);
}

TEST_CASE("a run without a fast transfer keeps its settings and its reports") {
  const RunConfig config = WithSync("stagger: false", "export: {every: 10}\n");
  CHECK_FALSE(absl::StrContains(SettingsText(config), "sync.transfer"));
  CHECK_FALSE(config.sync.whole_rounds());
  CHECK_FALSE(config.exports.in_rounds);
}

}  // namespace
}  // namespace diloco
