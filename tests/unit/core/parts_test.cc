// A pipelined sync is one round: its offers, members, tokens and model.
#include <random>

#include "absl/strings/match.h"
#include "coordinator/core/ledger.h"
#include "tests/support/catch.h"
#include "tests/unit/core/parts_run.h"
#include "worker/core/session_machine.h"

namespace diloco {
namespace {

bool LedgerOfPartsCloses(const PartsRun& run) {
  Ledger ledger;
  for (const Fact& fact : run.facts) ledger.Add(fact);
  for (uint32_t f = 0; f < run.state.parts; ++f) {
    if (!ledger.Balance(f, run.state.fragments[f]).closes()) return false;
  }
  return true;
}

TEST_CASE("offers release the first part while the others are uploaded") {
  PartsRun run({"a", "b"});
  run.Begin("a", 1);
  run.Send("b", run.Trained("b"), 0);
  CHECK(run.open());
  run.Announce("b", run.Trained("b"));
  for (uint32_t f = 0; f < PartsRun::kParts; ++f) {
    CHECK(run.state.newest.version == 0);
    for (const char* name : {"a", "b"}) {
      if (f > 0) run.Send(name, run.Trained(name), f);
    }
    REQUIRE(run.Count<RoundClosed>() == static_cast<int>(f + 1));
    CHECK(MemberNames(run.closed()) == Names{"a", "b"});
    run.Fold(f);
  }
  CHECK(run.state.newest.Name() == "round 1 (version 4)");
  CHECK(run.state.folded_tokens == 2000);
}

TEST_CASE("an upload that would miss the deadline is late as a whole") {
  PartsRun run({"a", "b"});
  run.Begin("a", 4);
  run.seconds_a_part = 10;
  run.Begin("b", 1);
  REQUIRE(run.open());
  run.Pass(absl::Seconds(20), {"a", "b"});
  REQUIRE(run.Count<RoundClosed>() == 4);
  CHECK(run.closed().missing == Names{"b"});
  CHECK(run.closed().incomplete.empty());
  CHECK(run.View("b").withdrawn.size() == 1);
  run.FoldAll();
  CHECK(run.state.workers.at("b").fragment_tokens == 0);
  CHECK(run.open_round().leases.at("b").carried_tokens == 1000);
  CHECK(LedgerOfPartsCloses(run));
}

TEST_CASE("a released round takes no part of another worker") {
  PartsRun run({"a", "b"});
  run.policy.quorum = 1;
  run.Begin("a", 1);
  REQUIRE(run.folding());
  CHECK(run.View("b").leases.empty());
  CHECK(absl::IsFailedPrecondition(run.Send("b", run.Trained("b"), 2).status));
}

TEST_CASE("a member that fails in mid-sync is credited with its share") {
  PartsRun run({"a", "b"});
  run.Begin("a", 4);
  run.Begin("b", 2);
  SECTION("overdue") {
    run.Pass(absl::Seconds(20), {"a", "b"});
    CHECK(run.closed().step.share == 0.5);
  }
  SECTION("lost together with the other") { run.Pass(absl::Seconds(30)); }
  SECTION("silent beside a quorum") {
    run.policy.quorum = 1;
    run.Pass(absl::Seconds(5), {"a"});
  }
  SECTION("lost") { run.Pass(absl::Seconds(30), {"a"}); }
  SECTION("evicted") { run.Do(EvictEvent{"b", "test"}); }
  SECTION("restarted") { run.Join("b", run.SessionOf("b"), false, true); }
  SECTION("a part is not the offered one") {
    PartsRun::Update other = run.Trained("b");
    SECTION("by its norm") { other[2].norm = 50; }
    SECTION("by its digest") { other[2].digest = Sha256("other"); }
    CHECK(absl::StrContains(run.Send("b", other, 2).reason,
                            "worker b for round 1 is refused: part 3 of 4 is "
                            "not the one that it offered"));
  }
  REQUIRE(run.Count<RoundClosed>() == 4);
  CHECK(absl::EndsWith(run.closed().reason, "b counted in 2 of 4 parts"));
  run.FoldAll();
  CHECK(run.state.folded_tokens == 1500);
  CHECK(LedgerOfPartsCloses(run));
}

TEST_CASE("a round that loses its only member ends whole, on one budget") {
  PartsRun run({"a"});
  run.policy.train_tokens = 1250;
  run.Begin("a", 1);
  run.Pass(absl::Minutes(5));
  CHECK(run.Count<RoundClosed>() == 1);
  run.Join("b");
  run.FoldAll();
  CHECK(run.state.newest.Name() == "round 1 (version 4)");
  CHECK(run.open_round().steps == 10);
  run.Train({"b"});
  CHECK(run.state.finished);
  CHECK(run.state.newest.Name() == "round 2 (version 8)");
}

TEST_CASE("a sole member that returns after the deadline completes its round") {
  PartsRun run({"a"});
  run.Begin("a", 1);
  run.Pass(absl::Minutes(5));
  run.Begin("a", 4);
  REQUIRE(run.Count<RoundClosed>() == 4);
  CHECK(run.closed().incomplete.empty());
}

TEST_CASE("a quorum waits for an equally fast upload that has no offer") {
  PartsRun run({"a", "b"});
  run.policy.quorum = 1;
  run.seconds_a_part = 1;
  run.now += absl::Seconds(10);
  run.Send("b", run.Trained("b"), 0);
  run.Begin("a", 1);
  REQUIRE(run.open());
  for (uint32_t f = 1; f < PartsRun::kParts; ++f) {
    run.now += absl::Seconds(1);
    for (const char* name : {"b", "a"}) run.Send(name, run.Trained(name), f);
  }
  CHECK(MemberNames(run.closed()) == Names{"a", "b"});
}

TEST_CASE("a drain between two parts of a download trains no interval") {
  LocalState local;
  ViewInput view;
  view.leaving = Leaving::kAfterWindow;
  for (const uint64_t held : {1, 0}) {
    local.fragments.emplace_back().version = held;
    local.fragments.back().window.round = held + 1;
    LeaseView& lease = view.fragments.emplace_back().lease.emplace();
    lease.round = 2;
    lease.base_version = 1;
    lease.steps = 10;
  }
  CHECK(NextAction(local, view, {.whole_rounds = true}).kind ==
        Action::Kind::kLeave);
}

TEST_CASE("a worker that loses a half-sent update begins the round again") {
  PartsRun run({"a"});
  run.Send("a", run.Trained("before the crash"), 0);
  SECTION("it says so") { run.Join("a", run.SessionOf("a"), false, true); }
  SECTION("its heartbeat shows it") {
    run.now += absl::Seconds(20);
    run.Do(BeatEvent{"a", 0, WindowReport{}});
  }
  CHECK_FALSE(run.View("a").leases.at(0).delivered);
  run.Train({"a"});
  CHECK(run.state.newest.round == 1);
  CHECK(LedgerOfPartsCloses(run));
}

TEST_CASE("a false offer releases nothing") {
  PartsRun run({"a"});
  PartsRun::Update offer = run.Trained("a");
  SECTION("another norm") { offer[0].norm = 0.5; }
  SECTION("too few parts") { offer.pop_back(); }
  SECTION("no number") { offer[3].norm = std::nan(""); }
  run.Announce("a", offer);
  for (uint32_t f = 0; f < PartsRun::kParts; ++f) {
    CHECK(run.open());
    run.Send("a", run.Trained("a"), f);
  }
  CHECK(run.Count<RoundClosed>() == 4);
}

TEST_CASE("one unusable part refuses the whole update") {
  PartsRun run({"a", "b"});
  run.Begin("a", 4);
  for (uint32_t f = 0; f < 3; ++f) run.Send("b", run.Trained("b"), f);
  run.Do(UpdateUnusableEvent{"b", 3, 1, Sha256("bad"), "element 7 is nan"});
  run.FoldAll();
  CHECK(run.Count<UpdateRefused>() == 4);
  CHECK(run.state.folded_tokens == 1000);
}

TEST_CASE("a journal that is cut anywhere continues with whole rounds") {
  PartsRun uncut({"a", "b"});
  uncut.Begin("a", 4);
  uncut.Begin("b", 2);
  uncut.Pass(absl::Seconds(20), {"a", "b"});
  uncut.FoldAll();
  for (size_t kept = 4; kept <= uncut.facts.size(); ++kept) {
    CAPTURE(kept);
    PartsRun run({});
    for (size_t i = 2; i < kept; ++i) run.Record(uncut.facts[i]);
    run.Tick();
    for (int i = 0; i < 3 && run.state.newest.round < 2; ++i)
      run.Train({"a", "b"});
    CHECK(run.state.newest.Name() == "round 2 (version 8)");
  }
}

TEST_CASE("the norm screen recovers after a stretch of zero gradients") {
  PartsRun run({"a"}, GENERATE(1, 4));
  for (int i = 0; i < 3; ++i) run.Train({"a"});
  for (int i = 0; i < 20; ++i) run.Train({"a"}, 1e-3);
  for (const double norm : {1, 30}) {
    run.Train({"a"}, norm);
    CHECK(run.closed().IsVoid());
  }
  for (int i = 0; i < 12; ++i) {
    run.Train({"a"});
    CHECK_FALSE(run.closed().IsVoid());
  }
}

TEST_CASE("a run whose updates are all refused pauses until it is resumed") {
  PartsRun run({"a"}, GENERATE(1, 4));
  if (GENERATE(false, true)) run.Do(StopEvent{1000, ""});
  for (int i = 0; i < 10; ++i) run.Train({"a"});
  for (int i = 0; i < 5; ++i) {
    REQUIRE_FALSE(run.state.paused);
    run.Train({"a"}, 100);
  }
  CHECK_FALSE(run.open());
  CHECK(absl::StrContains(run.state.pause_reason, "screen.norm allows 20"));
  run.Do(PauseEvent{false, ""});
  run.Train({"a"}, 100);
  CHECK(run.state.newest.round == 16);
}

void EvaluateAndKeep(PartsRun& run) {
  run.policy.eval_every = 2;
  run.policy.eval_windows = 1;
  const uint32_t parts = run.state.parts;
  run.Record(
      EpochStarted{2, "nonce002", 0, 0,
                   Cadence{uint64_t{3} * parts, false, parts > 1 ? parts : 0}});
  run.Tick();
}

void GoBackTo(PartsRun& run, const std::vector<uint64_t>& versions,
              const Names& workers) {
  LineageStarted lineage;
  lineage.folded_tokens = 1000;
  for (const uint64_t version : versions)
    lineage.fragments.push_back(
        {version, CoreRun::VersionDigest(version), {}, {}, 1000});
  run.Record(lineage);
  for (const std::string& name : workers) run.Join(name);
}

TEST_CASE("cadences select whole models after a rollback into a sync") {
  PartsRun run({"a"});
  EvaluateAndKeep(run);
  run.Train({"a"});
  GoBackTo(run, {1, 0, 0, 0}, {"a"});
  for (int i = 0; i < 4; ++i) run.Train({"a"});
  CHECK(run.state.newest.version == 17);
  CHECK(run.LastFact<EvalOpened>()->version == 17);
  CHECK(run.state.kept.Has(13, kKeptPeriodically));
  CHECK(run.state.kept.lasting.size() == 2);
}

// Returns what a user can see of the run, in units that do not depend on parts.
Names VisibleOutcome(const PartsRun& run) {
  Names lines;
  const double parts = run.state.parts;
  for (const Fact& fact : run.facts) {
    if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
      std::string line =
          absl::StrCat("round ", closed->round, " share ", closed->step.share);
      for (const RoundMember& member : closed->members)
        absl::StrAppend(&line, " ", member.worker, "=", member.weight);
      lines.push_back(line);
    } else if (const auto* refused = std::get_if<UpdateRefused>(&fact)) {
      lines.push_back(
          absl::StrCat(refused->round, refused->worker, refused->reason));
    } else if (const auto* eval = std::get_if<EvalOpened>(&fact)) {
      lines.push_back(absl::StrCat("evaluated ",
                                   static_cast<double>(eval->version) / parts));
    }
  }
  for (const KeptModel& kept : run.state.kept.Promised())
    lines.push_back(
        absl::StrCat("kept round ", kept.model.round, " for ", kept.reasons));
  lines.push_back(absl::StrCat("tokens ", run.state.folded_tokens));
  std::ranges::sort(lines);
  lines.erase(std::unique(lines.begin(), lines.end()), lines.end());
  return lines;
}

// The update has an idle part, and a part that is frozen for twelve rounds.
void SubmitByChance(PartsRun& run, const std::string& name,
                    std::mt19937& random) {
  const auto fate = random() % 12;
  PartsRun::Update update = run.Trained(fate == 0 ? "a" : name);
  update[1] = {Sha256("only weight decay"), 1e-3};
  if (run.round() <= 12) update[2].norm = 1e-4;
  if (fate == 1 && name != "a") update[3].norm = 500;
  const bool offers = random() % 4 > 0;
  if (fate == 2) return;
  if (fate == 3) {
    if (run.state.parts > 1) run.Send(name, update, 0);
    return;
  }
  if (offers) run.Announce(name, update);
  run.SendAll(name, update);
}

Names SeededOutcome(uint32_t seed, uint32_t parts) {
  std::mt19937 random(seed);
  Names workers = {"a", "b", "c", "d", "e"};
  workers.resize(1 + seed % workers.size());
  PartsRun run(workers, parts);
  run.policy.train_tokens = 1'000'000;
  run.policy.short_round = ShortRound::kVoid;
  run.policy.lease = run.policy.suspect_after = absl::Hours(100);
  EvaluateAndKeep(run);
  for (int i = 0; i < 24; ++i) {
    if (i == 18) GoBackTo(run, std::vector(parts, run.version() / 2), workers);
    const double loss = 2 + static_cast<double>(random() % 100) / 100;
    if (const auto eval = run.state.eval)
      run.Do(
          EvalReportEvent{eval->slices[0].worker, eval->version, 0, loss, 1});
    const uint64_t round = run.round();
    for (const std::string& name : workers) SubmitByChance(run, name, random);
    if (run.open() && run.round() == round) run.Pass(run.open_round().deadline);
    run.FoldAll();
  }
  CHECK(run.version() > 5);
  return VisibleOutcome(run);
}

TEST_CASE("fast and plain transfers decide alike on the same updates") {
  for (uint32_t seed = 0; seed < 40; ++seed) {
    CAPTURE(seed);
    REQUIRE(SeededOutcome(seed, PartsRun::kParts) == SeededOutcome(seed, 1));
  }
}

}  // namespace
}  // namespace diloco
