// Several fragments in flight: crashes, offline tools, rollback.
#include <algorithm>
#include <future>
#include <vector>

#include "absl/strings/match.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/offline/run_copy.h"
#include "coordinator/offline/verify.h"
#include "tests/component/coordinator/offline_run.h"

namespace diloco {
namespace {

const std::string kNextLineage(16, 'L');

void CutInThree(TestRun& run) {
  run.options.layout =
      BuildLayout({{"a.weight", {30, 10}, TensorClass::kMatrix, true, 0},
                   {"b.weight", {20, 30}, TensorClass::kMatrix, true, 1},
                   {"c.norm", {100}, TensorClass::kVector, false, 2}},
                  3)
          .value();
  run.options.policy.interval = 6;
  run.options.image_every = 4;
  run.options.settings_text = "outer.lr = 0.7\n";
  run.options.settings_digest = Sha256(run.options.settings_text);
}

// Both workers' updates of a fragment; false when the process ends meanwhile.
bool DeliverFragment(TestRun& run, uint32_t fragment) {
  for (const std::string& worker : run.workers) {
    const auto view = run.View(worker);
    if (!view.ok()) return false;
    for (const LeaseView& lease : view->leases) {
      if (lease.fragment != fragment || lease.delivered) continue;
      const TestUpdate update =
          run.UpdateOf(lease, run.Values(worker, lease.round, 1));
      if (!run.Deliver(worker, update).ok()) return false;
    }
  }
  return true;
}

std::vector<Digest> Digests(TestRun& run) {
  std::vector<Digest> digests;
  for (const auto& fragment : run.Status().fragments) {
    digests.push_back(fragment.digest);
  }
  return digests;
}

// As far as `rounds` of each fragment, in the order in which they are due, the
// uploads of a fragment before the fold of the one before.
bool Train(TestRun& run, uint64_t rounds) {
  for (uint64_t round = 1; round <= rounds; ++round) {
    for (const uint32_t fragment : {1u, 2u, 0u}) {
      const auto view = run.View(run.workers[0]);
      if (!view.ok()) return false;
      if (view->fragments[fragment].version >= round) continue;
      if (!DeliverFragment(run, fragment)) return false;
    }
    for (uint32_t fragment = 0; fragment < 3; ++fragment) {
      if (!run.AwaitVersion(round, fragment).ok()) return false;
    }
  }
  return true;
}

std::string ProblemIn(TestRun& run, const std::string& dir) {
  const auto archive = RunArchive::Read(&run.fs, dir);
  if (!archive.ok()) return archive.status().ToString();
  std::string problem;
  VerifyRun(**archive, [&](const Finding& finding) {
    if (finding.kind == Finding::Kind::kProblem) problem += finding.text;
  });
  return problem;
}

TEST_CASE("fragments have versions and images of their own, all of one model",
          "[fragments]") {
  TestRun run(2);
  CutInThree(run);
  REQUIRE(run.Start().ok());
  run.JoinAll();
  // Three rounds are open from the start, with windows up to the offsets.
  const auto view = run.View("a");
  REQUIRE(view->leases.size() == 3);
  CHECK(view->leases[0].steps == 6);
  CHECK(view->leases[1].steps == 2);
  CHECK(view->leases[2].steps == 4);
  REQUIRE(Train(run, 6));
  for (const char* image :
       {"f00-v000004.theta", "f01-v000004.theta", "f02-v000004.theta"}) {
    INFO(image);
    CHECK(run.FilesWith(image).size() == 1);
  }
  for (const char* image : {"f01-v000005.theta", "f02-v000006.theta"}) {
    INFO(image);
    CHECK(run.FilesWith(image).empty());
  }
  // One first window and five whole ones for each of two workers.
  const uint64_t steps = (36 + 32 + 34) / 3;
  CHECK(run.Status().folded_tokens == 2 * 10 * steps);
  run.End();
  CHECK(ProblemIn(run, kStateDir) == "");
}

TEST_CASE("a crash with several fragments in flight leads to the same bits") {
  constexpr uint64_t kRounds = 4;
  const bool spread = GENERATE(false, true);
  std::vector<Digest> expected;
  int changes = 0;
  {
    TestRun run(2);
    CutInThree(run);
    REQUIRE(run.Start().ok());
    run.JoinAll();
    const int before = run.fs.mutations();
    REQUIRE(Train(run, kRounds));
    changes = run.fs.mutations() - before;
    expected = Digests(run);
  }
  REQUIRE(changes > 50);
  for (int at = 1; at < changes; at += 7) {
    TestRun run(2);
    run.options.spread_snapshots = spread;
    CutInThree(run);
    REQUIRE(run.Start().ok());
    run.JoinAll();
    run.fs.StopAfter(at);
    CAPTURE(at);
    // The crash may also hit a write that follows the last round.
    Train(run, kRounds);
    run.End();
    run.fs.Crash();
    REQUIRE(run.Start().ok());
    REQUIRE(Train(run, kRounds));
    CHECK(Digests(run) == expected);
    run.End();
    CHECK(ProblemIn(run, kStateDir) == "");
  }
}

TEST_CASE("a run of several fragments goes back to a vector of versions") {
  TestRun run(2);
  CutInThree(run);
  REQUIRE(run.Start().ok());
  const Fencing before = run.coordinator->fencing();
  run.JoinAll();
  REQUIRE(Train(run, 2));
  REQUIRE(DeliverFragment(run, 1));
  REQUIRE(run.AwaitVersion(3, 1).ok());
  const std::vector<Digest> digests = Digests(run);
  const uint64_t tokens = run.Status().folded_tokens;
  REQUIRE(Train(run, 4));
  REQUIRE(BackUp(&run.fs, kStateDir, "copy", IgnoreProgress)->version == 12);
  run.End();

  // The seventh version of theta had 2, 3 and 2 of its fragments.
  const auto rolled = RollBack(&run.fs, kStateDir, 7, kNextLineage);
  INFO(rolled.status());
  REQUIRE(rolled.ok());
  CHECK(rolled->fragments[1].version == 3);
  CHECK(rolled->fragments[2].version == 2);
  CHECK(rolled->folded_tokens == tokens);
  REQUIRE(run.Start().ok());
  CHECK(Digests(run) == digests);
  CHECK(run.Status().folded_tokens == tokens);
  run.sessions.clear();
  run.JoinAll(before);
  // At the offsets again.
  CHECK(run.View("a")->leases[1].steps == 2);
  REQUIRE(DeliverFragment(run, 2));
  REQUIRE(run.AwaitVersion(3, 2).ok());
  run.End();
  CHECK(ProblemIn(run, kStateDir) == "");
  CHECK_FALSE(RollBack(&run.fs, kStateDir, 13, kNextLineage).ok());

  const auto restored = RestoreBackup(&run.fs, "copy", "again", kNextLineage,
                                      false, IgnoreProgress);
  INFO(restored.status());
  REQUIRE(restored.ok());
  CHECK(restored->fragments[0].version == 4);
  run.options.state_dir = "again";
  REQUIRE(run.Start().ok());
  CHECK(run.Status().folded_tokens == restored->folded_tokens);
  run.End();
  CHECK(ProblemIn(run, "again") == "");
}

absl::StatusOr<std::string> Keep(TestRun& run, const KeepRequest& request) {
  std::promise<absl::StatusOr<std::string>> answer;
  run.coordinator->ChangeKept(request,
                              [&answer](absl::StatusOr<std::string> said) {
                                answer.set_value(std::move(said));
                              });
  return answer.get_future().get();
}

std::vector<uint64_t> WholeVersions(TestRun& run, uint64_t below = UINT64_MAX) {
  const auto archive = RunArchive::Read(&run.fs, kStateDir).value();
  std::vector<uint64_t> versions = VersionsOf(
      WholeModels(archive->versions(), archive->versions().AllRestorable()));
  std::erase_if(versions,
                [below](uint64_t version) { return version >= below; });
  return versions;
}

// Three fragments, a snapshot every four rounds, and a kept model every five.
void StartKeeping(TestRun& run) {
  CutInThree(run);
  run.options.policy.train_tokens *= 100;
  run.options.keep_images = 2;
  run.options.keep_every = 5;
  REQUIRE(run.Start().ok());
  run.JoinAll();
}

TEST_CASE("the kept snapshots of fragments form whole models") {
  TestRun run(2);
  run.options.keep_in_rounds = GENERATE(false, true);
  run.options.deferred_snapshot_bytes = GENERATE(uint64_t{0}, UINT64_MAX);
  StartKeeping(run);
  REQUIRE(Train(run, 5));
  const std::vector<Digest> fifth = Digests(run);
  REQUIRE(Train(run, 18));
  run.End();
  CHECK(WholeVersions(run, 45) == std::vector<uint64_t>{0, 15, 30});
  CHECK(run.FilesWith("v000005.theta").size() == 3);
  CHECK(run.FilesWith("v000005.blob").empty());
  CHECK(ProblemIn(run, kStateDir) == "");
  CHECK(absl::StrContains(
      RollBack(&run.fs, kStateDir, 20, kNextLineage).status().message(),
      "the nearest are 15 and 30"));
  REQUIRE(
      RollBack(&run.fs, kStateDir, {5, ModelName::kRound}, kNextLineage).ok());
  REQUIRE(run.Start().ok());
  CHECK(Digests(run) == fifth);
}

TEST_CASE("spread snapshots take turns, and still keep whole models") {
  TestRun run(2);
  run.options.spread_snapshots = true;
  run.options.keep_in_rounds = GENERATE(false, true);
  StartKeeping(run);
  REQUIRE(Train(run, 5));
  const std::vector<Digest> fifth = Digests(run);
  for (uint64_t round = 6; round <= 24; ++round) {
    REQUIRE(Train(run, round));
    const auto archive = RunArchive::Read(&run.fs, kStateDir).value();
    int of_last_round = 0;
    for (uint32_t f = 0; f < 3; ++f) {
      const std::vector<uint64_t> snapshots = archive->versions().Snapshots(f);
      CHECK(snapshots.back() + run.options.image_every >= round);
      of_last_round += std::ranges::binary_search(snapshots, round - 1);
    }
    CHECK(of_last_round < 3);
  }
  run.End();
  CHECK(ProblemIn(run, kStateDir) == "");
  CHECK(run.FilesWith("v000004.blob").empty());
  REQUIRE(RollBack(&run.fs, kStateDir, 15, kNextLineage).ok());
  REQUIRE(run.Start().ok());
  CHECK(Digests(run) == fifth);
}

TEST_CASE("a backup without history has the newest and the pinned models") {
  TestRun run(2);
  run.options.spread_snapshots = GENERATE(false, true);
  StartKeeping(run);
  REQUIRE(Train(run, 3));
  REQUIRE(Keep(run, {.name = 9}).ok());
  REQUIRE(Train(run, 18));
  run.End();
  CHECK(BackUp(&run.fs, kStateDir, "copy", IgnoreProgress, /*history=*/false)
            .value()
            .missing.empty());
  CHECK(RestoreBackup(&run.fs, "copy", "again", kNextLineage, false,
                      IgnoreProgress)
            .value()
            .fragments[0]
            .version == 18);
  CHECK_FALSE(RollBack(&run.fs, "again", 30, std::string(16, 'M')).ok());
  CHECK(RollBack(&run.fs, "again", 9, std::string(16, 'M')).ok());
}

TEST_CASE("a pinned version outlasts retention, a restart and a full disk") {
  TestRun run(2);
  run.options.spread_snapshots = GENERATE(false, true);
  StartKeeping(run);
  REQUIRE(Train(run, 3));
  CHECK(Keep(run, {.name = 8}).value() == "version 8 is pinned");
  REQUIRE(Train(run, 14));
  CHECK(absl::IsNotFound(Keep(run, {.name = 9}).status()));
  run.End();
  run.options.keep_free_bytes = 10'000'000;
  REQUIRE(run.Start().ok());
  run.JoinAll();
  run.fs.set_space(run.fs.bytes_used() + 2000);
  run.clock.Advance(absl::Seconds(1));
  REQUIRE_FALSE(run.AwaitTrouble("keep.free_space").empty());
  CHECK(std::ranges::count(WholeVersions(run), 15) == 1);
  run.fs.set_space(UINT64_MAX);
  run.End();
  CHECK(std::ranges::count(WholeVersions(run), 8) == 1);
  CHECK(absl::IsFailedPrecondition(
      RollBack(&run.fs, kStateDir, 0, kNextLineage).status()));
  CHECK(RollBack(&run.fs, kStateDir, 8, kNextLineage).ok());
}

TEST_CASE("a second rollback to a version finds its tokens and its round") {
  TestRun run(2);
  StartKeeping(run);
  REQUIRE(Train(run, 3));
  REQUIRE(Keep(run, {.name = 9}).ok());
  // The archive forgets deleted rounds while it reads a journal of this length.
  REQUIRE(Train(run, 100));
  run.End();
  const auto first = RollBack(&run.fs, kStateDir, 9, kNextLineage);
  REQUIRE(first.value().folded_tokens > 0);
  run.sessions.clear();
  REQUIRE(run.Start().ok());
  run.JoinAll();
  REQUIRE(Train(run, 14));
  run.End();
  REQUIRE(run.FilesWith("v000003.blob").empty());
  const auto second = RollBack(&run.fs, kStateDir, {3, ModelName::kRound},
                               std::string(16, 'M'));
  CHECK(second.value().folded_tokens == first->folded_tokens);
}

TEST_CASE("a backup leaves out a damaged old snapshot, and names its model") {
  TestRun run(2);
  StartKeeping(run);
  REQUIRE(Train(run, 14));
  run.End();
  run.fs.FlipBit("state/images/f01-v000005.theta", 100, 0);
  const RunCopy copy =
      BackUp(&run.fs, kStateDir, "backup", IgnoreProgress).value();
  CHECK(copy.left_out.size() == 1);
  REQUIRE(copy.missing.size() == 1);
  CHECK(copy.missing[0].model.version == 15);
  CHECK(ProblemIn(run, "backup") == "");
}

TEST_CASE("a pin that would stall the run is refused with the figures") {
  TestRun run(2);
  run.options.keep_free_bytes = 10'000'000;
  StartKeeping(run);
  REQUIRE(Train(run, 1));
  run.fs.set_space(run.fs.bytes_used() + run.options.keep_free_bytes);
  const absl::Status refused = Keep(run, {.name = 3}).status();
  CHECK(absl::IsFailedPrecondition(refused));
  CHECK(absl::StrContains(refused.message(), "needs 10.1 MB to continue"));
  // The run keeps this version anyway.
  CHECK(Keep(run, {.name = 0}).ok());
}

TEST_CASE("verify, backup and the health name a kept model that is gone") {
  TestRun run(2);
  StartKeeping(run);
  REQUIRE(Train(run, 14));
  REQUIRE(run.fs.Remove("state/images/f01-v000005.theta").ok());
  REQUIRE(run.fs.Remove("state/images/f01-v000005.momentum").ok());
  REQUIRE(Train(run, 16));
  const auto findings = [&run] {
    std::string text;
    for (const HealthFinding& finding : run.Status().health) {
      if (finding.kind == HealthFinding::kLostVersion) text += finding.text;
    }
    return text;
  };
  CHECK(
      absl::StrContains(findings(), "version 15 (round 5; every) is missing"));
  std::vector<std::string> lost;
  const auto note = [&lost](const Finding& finding) {
    if (finding.kind != Finding::Kind::kGood) lost.push_back(finding.text);
  };
  REQUIRE(VerifyStateDir(&run.fs, kStateDir, note).ok());
  CHECK(lost == std::vector<std::string>{
                    "kept version 15 (round 5; every) is missing"});
  const RunCopy copy =
      BackUp(&run.fs, kStateDir, "backup", IgnoreProgress).value();
  REQUIRE(copy.missing.size() == 1);
  CHECK(copy.missing[0].model.version == 15);
  CHECK(RestoreBackup(&run.fs, "backup", "restored", kNextLineage, false,
                      IgnoreProgress)
            .ok());
  REQUIRE(Keep(run, {KeepRequest::kForgetLost}).ok());
  CHECK(findings().empty());
  CHECK(BackUp(&run.fs, kStateDir, "whole", IgnoreProgress)->missing.empty());
}

}  // namespace
}  // namespace diloco
