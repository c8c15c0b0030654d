// `restore --accept-loss` on a run whose fragments have snapshots of different
// rounds.
#include "coordinator/offline/salvage.h"

#include <vector>

#include "absl/strings/match.h"
#include "common/io/remove_tree.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/state_dir.h"
#include "tests/component/coordinator/spread_run.h"

namespace diloco {
namespace {

constexpr int kSalvagedRounds = 24;

// A stopped run that remembers its model and its journal's size at each round.
struct Finished : SpreadRun {
  explicit Finished(uint64_t keep_every) {
    options.keep_every = keep_every;
    Begin();
    for (int round = 0; round <= kSalvagedRounds; ++round) {
      if (round > 0) Train(1);
      models.push_back(Digests());
      ends.push_back(ReadFile(&fs, path)->size());
    }
    End();
    journal = ReadFile(&fs, path).value();
  }
  void Damage(uint64_t offset, bool cut) {
    REQUIRE(
        WriteFileAtomic(&fs, path, cut ? journal.substr(0, offset) : journal)
            .ok());
    if (!cut) fs.FlipBit(path, offset, 2);
  }
  absl::StatusOr<LineageStarted> Restore(bool accept_loss) {
    RemoveTree(&fs, "saved");
    return RestoreBackup(&fs, kStateDir, "saved", "", accept_loss,
                         IgnoreProgress);
  }
  // Salvages the run, and returns the round of its model.
  uint64_t Salvage() {
    const auto saved = Restore(/*accept_loss=*/true);
    INFO(saved.status());
    REQUIRE(saved.ok());
    INFO(saved->reason);
    CHECK(absl::StrContains(
        saved->reason, saved->round == 0 ? "the model of version 0"
                                         : absl::StrCat("the model of round ",
                                                        saved->round, " ")));
    CHECK(Problems("saved") == "");
    BeginAgainIn("saved");
    CHECK(Digests() == models.at(saved->round));
    Train(1);
    End();
    CHECK(Problems("saved") == "");
    return saved->round;
  }

  const std::string path = JoinPath(kStateDir, SegmentName(1));
  std::string journal;
  std::vector<std::vector<Digest>> models;
  std::vector<uint64_t> ends;
};

// A spread snapshot is recorded after its round, at a time that depends on the
// threads. Returns whether `part` records those that `model` is built from.
bool RecordsSnapshotsOf(const ModelVersion& model, const RunArchive& whole,
                        const RunArchive& part) {
  for (uint32_t f = 0; f < SpreadRun::kParts; ++f) {
    const auto base = [&](const RunArchive& archive) {
      uint64_t newest = 0;
      for (const uint64_t version : archive.versions().Snapshots(f)) {
        if (version <= model.fragments[f]) newest = std::max(newest, version);
      }
      return newest;
    };
    if (base(part) != base(whole)) return false;
  }
  return true;
}

TEST_CASE("a journal that is damaged in any round gives a model of the run") {
  const uint64_t keep_every = GENERATE(0, 9);
  const bool cut = GENERATE(false, true);
  Finished run(keep_every);
  const auto archive = run.Archive();
  const std::vector<ModelVersion> whole = SalvageableModels(*archive);
  for (uint64_t round = 1; round <= kSalvagedRounds; ++round) {
    // The damage strikes the round's start, its uploads, or its sync.
    for (const uint64_t percent : {0, 30, 85}) {
      INFO("round " << round << " at " << percent << "%, cut " << cut);
      const uint64_t begin = run.ends[round - 1];
      const uint64_t offset = begin + (run.ends[round] - begin) * percent / 100;
      run.Damage(offset, /*cut=*/true);
      const auto intact = run.Archive(kStateDir);
      run.Damage(offset, cut);
      if (const auto plain = run.Restore(/*accept_loss=*/false); !plain.ok()) {
        INFO(plain.status());
        CHECK(absl::StrContains(plain.status().message(), "--accept-loss"));
      }
      const uint64_t salvaged = run.Salvage();
      const auto newest =
          std::ranges::find_if(whole, [&](const ModelVersion& one) {
            return one.round < round && one.version > 0 &&
                   RecordsSnapshotsOf(one, *archive, *intact);
          });
      // Without a trained model before the damage, the newest snapshot's is
      // left.
      CHECK(salvaged >=
            (newest == whole.end() ? kSalvagedRounds - 1 : newest->round));
    }
  }
}

TEST_CASE("verify notices a journal that has lost its tail") {
  Finished run(/*keep_every=*/9);
  run.Damage(run.ends[kSalvagedRounds - 2], /*cut=*/true);
  CHECK(absl::StrContains(run.Problems(kStateDir), "ends too early"));
  CHECK(
      absl::StrContains(RollBack(&run.fs, kStateDir, {9, ModelName::kRound}, "")
                            .status()
                            .message(),
                        "--accept-loss"));
  CHECK(absl::StrContains(run.Restore(/*accept_loss=*/true).value().reason,
                          "the journal is lost after record"));
}

TEST_CASE("a salvage passes over damaged snapshots, changes and uploads") {
  Finished run(/*keep_every=*/9);
  const char* const kind = GENERATE(".theta", ".momentum", ".blob", ".upd");
  for (const std::string& file : run.FilesWith(kind)) {
    if (!absl::StrContains(file, "f02-")) continue;
    INFO(file);
    const uint64_t last = ReadFile(&run.fs, file)->size() - 1;
    run.fs.FlipBit(file, last, 0);
    CHECK(run.Salvage() >= 18);
    run.fs.FlipBit(file, last, 0);
  }
}

TEST_CASE("verify reports the patchwork that release 0.8.0 salvaged") {
  Finished run(/*keep_every=*/9);
  const bool later_snapshot = GENERATE(false, true);
  const auto archive = run.Archive();
  LineageStarted fact;
  fact.lineage = std::string(16, 'S');
  fact.reason = "restored from a backup; the journal after record 9 is lost";
  for (uint32_t f = 0; f < SpreadRun::kParts; ++f) {
    fact.fragments.push_back(archive->BeginningAt(
        f, f == 1 && !later_snapshot ? 9 : kSalvagedRounds));
  }
  if (later_snapshot) {
    fact.reason +=
        "; no snapshot of fragment 1 up to version 24 is left: using the "
        "snapshot of version 40, under the number 24";
  }
  {
    const auto journal =
        Journal::Open(&run.fs, kStateDir,
                      [](const Journal::Record&) { return absl::OkStatus(); });
    const EncodedFact encoded = EncodeFact(fact);
    (*journal)->Append(encoded.type, encoded.payload);
    REQUIRE((*journal)->Commit().ok());
  }
  CHECK(absl::StrContains(run.Problems(kStateDir),
                          later_snapshot
                              ? "distant rounds, after 24 to 40 outer steps"
                              : "distant rounds, after 9 to 24 outer steps"));
  REQUIRE(RollBack(&run.fs, kStateDir, {9, ModelName::kRound}, "").ok());
  CHECK(run.Problems(kStateDir) == "");
}

}  // namespace
}  // namespace diloco
