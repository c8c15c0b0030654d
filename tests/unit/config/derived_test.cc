// Keys that are `auto`, and the settings of the `spectral` preset.
#include "coordinator/config/derived.h"

#include <random>

#include "absl/strings/match.h"
#include "absl/strings/str_format.h"
#include "coordinator/store/state_dir.h"
#include "tests/unit/config/parse_run.h"

namespace diloco {
namespace {

std::string SpectralRun(uint32_t workers, uint64_t rounds, uint64_t batch = 512,
                        const std::string& more = "") {
  return absl::StrFormat(R"(run: {name: kjv}
model: {layers: 2, hidden: 64, heads: 4, ffn: 172, vocab: 512}
data: {seq_len: 64}
train: {tokens: %d, batch_tokens: %d,
        optimizer: {name: adamw, lr: 0.003, weight_decay: auto},
        schedule: {warmup_tokens: 0}}
join: {wait_for: %d}
sync: {preset: spectral, interval: 50%s}
)",
                         workers * rounds * 50 * batch, batch, workers, more);
}

TEST_CASE("the spectral preset derives its optimiser settings") {
  const RunConfig config = Good(SpectralRun(8, 128));
  CHECK(config.sync.flatten);
  CHECK(config.train.coupled_head);
  CHECK(config.outer.lr == 1.2);
  CHECK(config.outer.momentum == 0.85);
  CHECK(config.train.beta2 == 0.999);
  CHECK(config.train.weight_decay == 0.033);
  CHECK(Good(SpectralRun(8, 128, 1 << 20)).train.beta2 == 0.95);
  CHECK(Good(SpectralRun(2, 30)).outer.momentum == 0.39);

  const std::string printed = PrintRunConfig(config);
  CHECK(absl::StrContains(
      printed, "momentum: 0.85  # auto: for 8 workers and 128 whole rounds"));
  CHECK(SettingsText(Good(printed)) == SettingsText(config));
}

TEST_CASE("a run with Muon flattens only if its file says so") {
  const auto with_muon = [](const std::string& sync) {
    std::string text = SpectralRun(8, 128, 256, sync);
    return Good(text.replace(text.find("adamw"), 5, "muon"));
  };
  const RunConfig config = with_muon("");
  CHECK(config.train.optimizer == FindInnerOptimizer("muon"));
  CHECK_FALSE(config.sync.flatten);
  CHECK(SettingsText(Good(PrintRunConfig(config))) == SettingsText(config));
  CHECK(with_muon(", flatten: true").sync.flatten);
}

TEST_CASE("derived values are stable and raise no warning in any run") {
  std::mt19937 random(1);
  for (int i = 0; i < 200; ++i) {
    const std::string text = SpectralRun(
        1 << random() % 9, uint64_t{1} << random() % 18, 64 << random() % 16);
    CAPTURE(text);
    const auto loaded = Parse(text);
    REQUIRE(loaded.ok());
    CHECK(loaded->warnings.empty());
    const RunConfig::Outer& outer = loaded->config.outer;
    CHECK(outer.lr < 2 * (1 + outer.momentum) / (1 + 2 * outer.momentum));
    CHECK(outer.momentum <= 0.9);
    CHECK(loaded->config.train.weight_decay <= 0.1);
  }
}

TEST_CASE("a number overrides auto, and other presets may ask for it") {
  const RunConfig set = Good(SpectralRun(8, 128) + "outer: {momentum: 0.4}");
  CHECK(set.outer.momentum == 0.4);
  CHECK(set.train.weight_decay == 0.1);
  const std::string base = std::string(kRunBase) + "join: {wait_for: 8}\n";
  const std::string outer = "outer: {lr: auto, momentum: auto}\n";
  CHECK(Good(base).derived.empty());
  CHECK(Good(base + outer).outer.lr == 1.1);
  CHECK(Good(base + outer + "sync: {preset: fedavg}").outer.lr == 1);
  CHECK(Good(base + outer + "sync: {preset: sparse}").outer.momentum == 0);
  CHECK(Good(SpectralRun(8, 128) + "outer: {rule: adam}").outer.lr == 0.01);
}

TEST_CASE("auto warns when it does not know the number of workers") {
  const auto loaded = Parse(std::string(kRunBase) + "sync: {preset: spectral}");
  REQUIRE(loaded.ok());
  REQUIRE(loaded->warnings.size() == 1);
  CHECK(absl::StrContains(loaded->warnings[0], "join.expected"));
}

TEST_CASE("auto flattens only in a run that is long for the model's width") {
  const RunConfig brief = Good(SpectralRun(2, 7));
  CHECK_FALSE(brief.sync.flatten);
  CHECK(brief.outer.lr == 0.9);
  CHECK(absl::StrContains(
      PrintRunConfig(brief),
      "flatten: false  # auto: for 7 whole rounds; this model needs 8"));
  RunConfig config = Good(SpectralRun(2, 8));
  CHECK(config.sync.flatten);
  CHECK(config.outer.lr == 1);

  for (const uint64_t rounds : {39, 40}) {
    config = Good(SpectralRun(2, rounds));
    config.model_dir = "pretrained";
    Derive(kFlattenKey, 2, config);
    CHECK(config.sync.flatten == (rounds == 40));
  }
}

TEST_CASE("flattening that is asked for in a short run raises a warning") {
  const auto loaded = Parse(SpectralRun(2, 7, 512, ", flatten: true"));
  REQUIRE(loaded.ok());
  CHECK(loaded->config.sync.flatten);
  REQUIRE(loaded->warnings.size() == 1);
  CHECK(absl::StrContains(loaded->warnings[0], "auto or false below 8"));
  CHECK(Parse(SpectralRun(2, 8, 512, ", flatten: true"))->warnings.empty());
}

TEST_CASE("a run that exists flattens as it did when it began") {
  const bool flatten = GENERATE(false, true);
  const RunConfig began = Good(SpectralRun(2, flatten ? 100 : 2));
  FaultFileSystem fs;
  const std::string& dir = began.state.dir;
  REQUIRE(fs.CreateDirs(dir).ok());
  REQUIRE(WriteFileAtomic(&fs, JoinPath(dir, kJournalHead), "").ok());
  REQUIRE(
      WriteFileAtomic(&fs, JoinPath(dir, kSettingsFile), SettingsText(began))
          .ok());
  const auto loaded =
      ParseRunConfig(&fs, "run.yaml", SpectralRun(2, flatten ? 2 : 100));
  REQUIRE(loaded.ok());
  CHECK(loaded->config.sync.flatten == flatten);
  CHECK(loaded->config.outer.lr == began.outer.lr);
}

TEST_CASE("flattening is refused with a sparse codec") {
  const absl::Status status =
      Parse(SpectralRun(8, 128, 512, ", up: topk2")).status();
  CHECK(
      absl::StrContains(status.message(), "sync.flatten makes updates dense"));
}

TEST_CASE("unstaggered fragments are balanced and may outnumber the steps") {
  const RunConfig config =
      Good(std::string(kRunBase) + "sync: {stagger: false, interval: 2}");
  CHECK(config.sync.fragments.count == 16);
  CHECK(config.sync.fragments.pattern == FragmentPattern::kBalanced);
}

}  // namespace
}  // namespace diloco
