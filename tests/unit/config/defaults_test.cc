// The defaults of a new run, and those that a started run keeps.
#include <random>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_replace.h"
#include "coordinator/config/presets.h"
#include "coordinator/config/stored_defaults.h"
#include "coordinator/store/journal.h"
#include "coordinator/store/state_dir.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"

namespace diloco {
namespace {

constexpr char kDefaultsFile[] = "state/inputs/defaults.yaml";
constexpr char kOneShard[] = R"({"format": 1, "dtype": "uint16", "vocab": 512,
  "tokenizer": "bytes", "tokenizer_digest": "", "eos_id": -1,
  "shards": [{"file": "a.bin", "split": "train", "file_bytes": 4000, "digest":
    "1111111111111111111111111111111111111111111111111111111111111111",
    "tokens": 2000, "documents": 1, "text_bytes": 2000, "max_id": 255}]})";

std::string MinimalRun(const std::string& more = "",
                       uint64_t tokens = 1'024'000) {
  return absl::StrFormat(R"(run: {name: kjv}
model: {layers: 2, hidden: 64, heads: 4, ffn: 172, vocab: 512}
data: {seq_len: 64}
train: {tokens: %d, batch_tokens: 512}
join: {expected: 2}
%s
)",
                         tokens, more);
}

// LoadNewRun and NewRun load a run file that has no state directory.
absl::StatusOr<LoadedRun> LoadNewRun(const std::string& text) {
  FaultFileSystem fs;
  return ParseRunConfig(&fs, "run.yaml", text);
}

RunConfig NewRun(const std::string& text) {
  const auto loaded = LoadNewRun(text);
  CAPTURE(loaded.status().ToString());
  REQUIRE(loaded.ok());
  return loaded->config;
}

// Holds a state directory as the coordinator's first start leaves it.
class StartedRun {
 public:
  explicit StartedRun(const std::string& text, bool has_record = true)
      : began_(NewRun(text)) {
    const auto journal = Journal::Open(
        &fs_, "state", [](const Journal::Record&) { return absl::OkStatus(); });
    REQUIRE(journal.ok());
    if (has_record) (*journal)->Append(1, "created");
    REQUIRE((*journal)->Commit().ok());
    Write(JoinPath("state", kSettingsFile), SettingsText(began_));
    REQUIRE(SaveDefaults(&fs_, began_).ok());
  }

  void Write(const std::string& path, const std::string& text) {
    REQUIRE(fs_.CreateDirs(DirName(path)).ok());
    REQUIRE(WriteFileAtomic(&fs_, path, text).ok());
  }
  absl::StatusOr<LoadedRun> Load(const std::string& text) {
    return ParseRunConfig(&fs_, "run.yaml", text);
  }
  RunConfig Restart(const std::string& text) {
    const auto loaded = Load(text);
    CAPTURE(loaded.status().ToString());
    REQUIRE(loaded.ok());
    REQUIRE(SaveDefaults(&fs_, loaded->config).ok());
    return loaded->config;
  }
  RunConfig Fork(const std::string& text,
                 Relation relation = Relation::kContinuingFork) {
    Write("fork/run.yaml", text);
    const auto loaded =
        LoadRunConfig(&fs_, "fork/run.yaml", {"state", relation});
    CAPTURE(loaded.status().ToString());
    REQUIRE(loaded.ok());
    return loaded->config;
  }
  RunConfig Replay(const std::string& text) {
    Write("replay.yaml", text);
    const auto loaded = LoadRunConfig(
        &fs_, "replay.yaml", {.state_dir = "out", .replayed_dir = "state"});
    REQUIRE(loaded.ok());
    return loaded->config;
  }
  // Makes it a run of a release that stored no defaults.
  void ForgetDefaults() { REQUIRE(fs_.Remove(kDefaultsFile).ok()); }

  const RunConfig& began() const { return began_; }

 private:
  FaultFileSystem fs_;
  RunConfig began_;
};

TEST_CASE("a minimal run file gets the recommended settings") {
  const auto loaded = LoadNewRun(MinimalRun());
  REQUIRE(loaded.ok());
  CHECK(loaded->warnings.empty());
  const RunConfig& config = loaded->config;
  CHECK(config.train.optimizer == FindInnerOptimizer("muon"));
  CHECK(config.train.lr == 6.3e-3);
  CHECK(config.train.warmup_tokens == 51'200);
  CHECK(config.outer.lr == 0.9);
  CHECK(config.outer.schedule.fade_momentum);
  CHECK(config.sync.whole_rounds());
  CHECK(config.sync.interval_auto);
  CHECK(config.sync.overlap_auto);
  CHECK(config.data.continuous);
  CHECK(config.guard.health);
  CHECK(config.security.tls == TlsMode::kAuto);
  CHECK(config.keep.last == 2);
  // The sites have their own shards.
  CHECK(config.join.wait_for == 2);
  CHECK(config.sync.min_updates == 2);
  CHECK_FALSE(config.sync.steps_by_speed);
  CHECK(NewRun(MinimalRun("sync: {quorum: 1}")).sync.min_updates == 1);
  CHECK(NewRun(MinimalRun("store: {url: \"s3://bucket/run\"}")).keep.last == 5);
}

TEST_CASE("the preset of a paper keeps that paper's training, but is safe") {
  const RunConfig config = NewRun(MinimalRun("sync: {preset: diloco}"));
  CHECK(config.train.optimizer == FindInnerOptimizer("adamw"));
  CHECK(config.train.lr == 4e-4);
  CHECK(config.train.warmup_tokens == 0);
  CHECK(config.outer.lr == 0.7);
  CHECK(config.outer.momentum == 0.9);
  CHECK(config.sync.interval == 100);
  CHECK(config.sync.up == Codec::kFp16);
  CHECK(config.sync.fragments.count == 1);
  CHECK_FALSE(config.sync.overlap_auto);
  CHECK(config.sync.min_updates == 1);
  CHECK(config.guard.health);
  CHECK(config.security.tls == TlsMode::kAuto);
}

TEST_CASE("the defaults of any run are valid, quiet and stored exactly") {
  constexpr const char* kChoices[] = {"",
                                      "sync: {transfer: plain}",
                                      "sync: {mix: 0.5, interval: 40}",
                                      "sync: {overlap: 0}",
                                      "sync: {preset: spectral_streaming}",
                                      "outer: {rule: adam}",
                                      "outer: {rule: sgd}"};
  std::mt19937 random(1);
  for (int i = 0; i < 60; ++i) {
    const uint64_t tokens = uint64_t{512} << random() % 32;
    const std::string workers = absl::StrCat("expected: ", 1 << random() % 9);
    const std::string text = absl::StrReplaceAll(
        MinimalRun(kChoices[i % std::size(kChoices)], tokens),
        {{"expected: 2", workers}});
    CAPTURE(text);
    StartedRun run(text);
    CHECK(LoadNewRun(text)->warnings == std::vector<std::string>());
    CHECK(PrintRunConfig(run.Restart(text)) == PrintRunConfig(run.began()));
  }
}

TEST_CASE("a started run keeps the defaults that followed from its length") {
  StartedRun run(MinimalRun());
  const std::string longer = MinimalRun("", 1'000'000'000);
  REQUIRE(NewRun(longer).train.lr != run.began().train.lr);
  RunConfig restarted = run.Restart(longer);
  restarted.train.tokens = run.began().train.tokens;
  CHECK(SettingsText(restarted) == SettingsText(run.began()));
  CHECK(restarted.keep.every == run.began().keep.every);
}

TEST_CASE("a key that is deleted returns to the run's own default") {
  StartedRun run(MinimalRun());
  CHECK(run.Restart(MinimalRun("eval: {tokens: 64}")).eval.tokens == 64);
  CHECK(run.Restart(MinimalRun("", 1'000'000'000)).eval.tokens ==
        run.began().eval.tokens);
}

TEST_CASE("an outer rate that the file sets later is not shown as auto") {
  StartedRun run(MinimalRun());
  CHECK_FALSE(absl::StrContains(PresetText(run.began()), "outer."));
  const std::string text =
      PresetText(run.Restart(MinimalRun("outer: {lr: 0.5}")));
  CHECK(absl::StrContains(text, "outer.lr 0.5 instead of auto"));
  CHECK_FALSE(absl::StrContains(text, "outer.momentum"));
}

TEST_CASE("a deleted key of keep gets its default, as any other does") {
  StartedRun run(MinimalRun("keep: {last: 9}"));
  run.Restart(MinimalRun("keep: {last: 9, every: 3}"));
  const RunConfig config = run.Restart(MinimalRun());
  CHECK(config.keep.last == 2);
  CHECK(config.keep.every == run.began().keep.every);
  CHECK(config.keep.in_rounds);
}

TEST_CASE("a key with a dot counts as its nested form does") {
  StartedRun run(MinimalRun("sync.preset: fedavg"));
  CHECK(run.began().outer.rule == "sgd");
  CHECK(run.Restart(MinimalRun("sync.preset: fedavg\nstate.dir: other",
                               9'000'000'000))
            .keep.every != run.began().keep.every);
}

TEST_CASE("hosts open the port of a started run") {
  StartedRun run(MinimalRun());
  CHECK(run.Restart(MinimalRun("security: {hosts: [vm.example.org]}"))
            .listen.control == "0.0.0.0:7600");
  CHECK(run.Restart(MinimalRun()).listen.control == "127.0.0.1:7600");
}

TEST_CASE("a run whose hosts are all local listens on loopback") {
  const auto control = [](const std::string& hosts) {
    StartedRun run(MinimalRun("security: {hosts: [" + hosts + "]}"));
    return run.began().listen.control;
  };
  CHECK(control("localhost, 127.0.0.1") == "127.0.0.1:7600");
  CHECK(control("\"::1\"") == "[::1]:7600");
  CHECK(control("localhost, vm.example.org") == "0.0.0.0:7600");
  CHECK(control("127.example.org") == "0.0.0.0:7600");
}

TEST_CASE("a run of release 0.9.0 stays on all interfaces for localhost") {
  const std::string text =
      MinimalRun("security: {tls: auto, hosts: [localhost]}");
  StartedRun run(text);
  CHECK(run.Restart(text).listen.control == "127.0.0.1:7600");
  run.ForgetDefaults();
  CHECK(run.Restart(text).listen.control == "0.0.0.0:7600");
  // The run has now stored that default.
  CHECK(run.Restart(text).listen.control == "0.0.0.0:7600");
}

TEST_CASE("a first start that failed leaves no defaults behind") {
  StartedRun run(MinimalRun("sync: {preset: diloco}"), /*has_record=*/false);
  if (GENERATE(false, true)) run.ForgetDefaults();
  CHECK(PrintRunConfig(run.Restart(MinimalRun())) ==
        PrintRunConfig(NewRun(MinimalRun())));
}

TEST_CASE("a fork inherits the defaults, but those that follow a changed key") {
  StartedRun trunk(MinimalRun());
  const RunConfig same = trunk.Fork(MinimalRun("", 9'000'000));
  CHECK(same.train.lr == trunk.began().train.lr);
  CHECK(same.defaults == trunk.began().defaults);
  const std::string streaming =
      MinimalRun("sync: {preset: streaming}\neval: {tokens: 640}");
  CHECK(SettingsText(trunk.Fork(streaming)) == SettingsText(NewRun(streaming)));
  const RunConfig plain = trunk.Fork(MinimalRun("sync: {transfer: plain}"));
  CHECK(plain.sync.up == Codec::kFp16);
  CHECK(plain.sync.fragments == trunk.began().sync.fragments);
  CHECK(trunk.Fork(MinimalRun("outer: {rule: adam}")).outer.lr == 0.01);
}

TEST_CASE("a run, its forks and its replays keep the order of its parts") {
  const Fragmentation fresh = NewRun(MinimalRun()).sync.fragments;
  CHECK(fresh.pattern == FragmentPattern::kAscending);
  const std::string pattern =
      GENERATE(as<std::string>{}, "balanced", "ascending");
  StartedRun run(MinimalRun("sync: {pattern: " + pattern + "}"));
  const Fragmentation began = run.began().sync.fragments;
  if (GENERATE(false, true)) run.ForgetDefaults();
  for (const char* transfer : {"fast", "plain"}) {
    const std::string sync = absl::StrCat(
        "sync: {preset: diloco, stagger: false, transfer: ", transfer,
        ", fragments: ", fresh.count, "}");
    CHECK(run.Fork(MinimalRun(sync)).sync.fragments == began);
  }
  CHECK(run.Replay(MinimalRun()).sync.fragments == began);
  CHECK(run.Restart(MinimalRun()).sync.fragments == began);
}

TEST_CASE("a fork's rounds suit its own sites and its own length") {
  const auto with = [](const char* from, const char* to) {
    return absl::StrReplaceAll(MinimalRun(), {{from, to}});
  };
  StartedRun trunk(MinimalRun());
  for (const uint32_t sites : {1U, 8U}) {
    const std::string key = absl::StrCat("expected: ", sites);
    CHECK(trunk.Fork(with("expected: 2", key.c_str())).sync.min_updates ==
          sites);
  }
  trunk.Write("fork/dataset.json", kOneShard);
  const RunConfig shared = trunk.Fork(
      with("seq_len: 64",
           "seq_len: 64, assignment: leased, manifest: dataset.json"));
  CHECK(shared.sync.min_updates == 1);
  CHECK(shared.sync.steps_by_speed);
  CHECK(trunk.Fork(MinimalRun("", 10'240), Relation::kFreshFork)
            .train.warmup_tokens == 512);
}

TEST_CASE("a file takes no defaults from another run beside it") {
  StartedRun run(MinimalRun("sync: {preset: diloco}"));
  const std::string other =
      absl::StrReplaceAll(MinimalRun(), {{"kjv", "other"}});
  CHECK(SettingsText(run.Load(other)->config) == SettingsText(NewRun(other)));
}

TEST_CASE("deleting a key that has its default changes no other key") {
  StartedRun run(MinimalRun("sync: {preset: spectral}"));
  CHECK(run.Restart(MinimalRun("", 1'000'000'000)).train.lr ==
        run.began().train.lr);
}

TEST_CASE("a run of release 0.9.0 gets its defaults from its settings") {
  StartedRun run(MinimalRun("sync: {preset: sparse}\nouter: {lr: 0.6}"));
  run.ForgetDefaults();
  const RunConfig config = run.Restart(MinimalRun());
  CHECK(SettingsText(config) == SettingsText(run.began()));
  CHECK(config.keep.last == 5);
  CHECK(config.keep.every == 50);
  CHECK_FALSE(config.state.spread);
  CHECK(PrintRunConfig(run.Restart(MinimalRun())) == PrintRunConfig(config));
}

TEST_CASE("a run without TLS serves other machines only if its file says so") {
  StartedRun run(MinimalRun());
  run.ForgetDefaults();
  const RunConfig local = run.Restart(MinimalRun());
  CHECK(local.security.tls == TlsMode::kOff);
  CHECK(CheckMayServe(local).ok());
  CHECK(run.Fork(MinimalRun()).security.tls == TlsMode::kOff);
  CHECK(run.Fork(MinimalRun("security: {hosts: [vm.example.org]}"),
                 Relation::kFreshFork)
            .security.tls == TlsMode::kAuto);
  const std::string wide = "listen: {control: \"0.0.0.0:7600\"}\n";
  CHECK(
      absl::StrContains(CheckMayServe(run.Restart(MinimalRun(wide))).message(),
                        "Set security.tls to auto"));
  for (const char* choice : {"security: {tls: off}", "security: {tls: auto}"})
    CHECK(CheckMayServe(run.Restart(MinimalRun(wide + choice))).ok());

  // Once the run has used TLS, neither it nor a fork returns to plain text.
  run.Write("state/security/registry.json", "");
  CHECK(absl::StrContains(run.Load(MinimalRun()).status().message(),
                          "this run has used TLS"));
  CHECK(run.Fork(MinimalRun()).security.tls == TlsMode::kAuto);
  run.Write("state/security/ca.crt", "");
  CHECK(run.Restart(MinimalRun()).security.tls == TlsMode::kAuto);
}

TEST_CASE("damaged defaults are refused, and never replaced by today's") {
  StartedRun run(MinimalRun());
  FaultFileSystem fs;
  REQUIRE(SaveDefaults(&fs, run.began()).ok());
  const std::string good = *ReadFile(&fs, kDefaultsFile);
  const auto changed = [&](const char* from, const char* to) {
    return absl::StrReplaceAll(good, {{from, to}});
  };
  for (const std::string& bad :
       {std::string(), good.substr(0, good.size() - 1),
        good.substr(0, good.find("keep.last")), changed("format 1", "format 2"),
        changed("keep.last: 2", "keep.last: 3"),
        changed("keep.last", "keep.lost")}) {
    CAPTURE(bad);
    run.Write(kDefaultsFile, bad);
    CHECK(absl::StrContains(run.Load(MinimalRun()).status().message(),
                            "state/inputs/defaults.yaml is damaged"));
  }
}

}  // namespace
}  // namespace diloco
