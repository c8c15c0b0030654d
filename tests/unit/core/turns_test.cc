#include "coordinator/core/turns.h"

#include "coordinator/core/overlap.h"
#include "tests/support/catch.h"
#include "tests/unit/core/parts_run.h"

namespace diloco {
namespace {

using Turns = std::vector<uint32_t>;

// Rounds have 100 steps of a second, and four parts of equal size.
struct TurnsRun : PartsRun {
  // The first round has opened before these settings, and has no overlap.
  explicit TurnsRun(Names workers = {"a", "b"})
      : PartsRun(workers), names(std::move(workers)) {
    policy.fast_transfer = true;
    policy.overlap_share = 0.8;
    policy.interval = 100;
    policy.train_tokens = 10'000'000;
    policy.lease = policy.suspect_after = absl::Hours(10);
    policy.deadline = absl::Seconds(1000);
    policy.step.optimizer = "nesterov";
    policy.step.momentum = 0.9;
  }

  void SendPart(const std::string& name, const Update& update, uint32_t part) {
    UpdateVerifiedEvent event = Verified(name, Value(name, 0, part), part);
    event.value.digest = update[part].digest;
    event.value.steps = steps_sent;
    event.norm = update[part].norm;
    event.upload_seconds = seconds_a_part;
    Do(event);
  }
  // Each part takes `seconds_a_part` on the link, and waits for its turn.
  void SyncInTurn() {
    const uint64_t number = round();
    const Turns turns = Shown(&LeaseView::take_after);
    const Instant began = now;
    for (uint32_t f = 0; f < kParts; ++f) {
      if (number > 1) {  // The first round's deadline is short.
        now = std::max(now, began + absl::Seconds(turns[f])) +
              absl::Seconds(seconds_a_part);
      }
      for (const std::string& name : names) SendPart(name, Trained(name), f);
    }
    for (const std::string& name : names) {
      Do(BeatEvent{.worker = name,
                   .step_seconds = 1,
                   .sync_round = number,
                   .sync_seconds = (kParts + 1) * seconds_a_part});
    }
    FoldAll();
  }
  void SendFirstParts() {
    for (const std::string& name : names) SendPart(name, Trained(name), 0);
  }
  Turns Shown(uint32_t LeaseView::*field) const {
    Turns shown;
    for (const LeaseView& lease : View("a").leases)
      shown.push_back(lease.*field);
    return shown;
  }
  const Lease& lease() const { return open_round().leases.at("a"); }

  Names names;
  uint32_t steps_sent = 100;
};

TEST_CASE("the turns of a fixed share follow from the bytes alone") {
  TurnsRun run;
  run.seconds_a_part = GENERATE(0.1, 30.0);
  run.SyncInTurn();
  CHECK(run.lease().overlap == 80);
  CHECK(run.lease().turn_steps == 48);
  CHECK(run.Shown(&LeaseView::take_after) == Turns{0, 12, 24, 36});
  const Turns leads = run.Shown(&LeaseView::merge_lead);
  REQUIRE(leads.size() == 4);
  // The exact values are 36, 24, 12 and 0, before they are rounded down.
  for (uint32_t f = 0; f < 3; ++f)
    CHECK(leads[f] == Approx(35.5 - 12 * f).margin(0.6));
  CHECK(leads[3] == 0);
  CHECK_FALSE(run.View("a").leases[0].eager);
  // A part is late by 32 of the 100 steps.
  CHECK(MomentumWithOverlap(run.policy.step, run.open_round()) ==
        Approx(0.9 - 0.32 * 0.1));
}

TEST_CASE("under auto the turns follow the link, and do not creep") {
  TurnsRun run;
  run.policy.overlap_share = 0;
  run.policy.overlap_auto = true;
  run.seconds_a_part = 10;
  for (int i = 0; i < 3; ++i) run.SyncInTurn();
  const uint32_t overlap = run.lease().overlap;
  CHECK(overlap == 58);
  for (int i = 0; i < 100; ++i) run.SyncInTurn();
  CHECK(run.lease().overlap == overlap);
  CHECK(run.Shown(&LeaseView::take_after) == Turns{0, 9, 18, 27});
  CHECK(run.Shown(&LeaseView::merge_lead) == Turns(4, 0));
  CHECK(run.View("a").leases[0].eager);
}

TEST_CASE("a link's latency shortens the turns") {
  TurnsRun run;
  run.policy.overlap_share = 0;
  run.policy.overlap_auto = true;
  run.seconds_a_part = 10;
  for (int i = 0; i < 3; ++i) run.SyncInTurn();
  CHECK(TurnSteps(run.context(), run.lease()) == 36);
  run.soft.workers["a"].fragment_uploads[0] += 20;
  CHECK(TurnSteps(run.context(), run.lease()) == 18);
}

TEST_CASE("parts take no turns if the last update is no guide to the next") {
  TurnsRun run;
  SECTION("a newcomer") {
    run.SyncInTurn();
    Lease lease = run.lease();
    CHECK(TurnSteps(run.context(), lease) > 0);
    lease.worker = "c";
    CHECK(TurnSteps(run.context(), lease) == 0);
  }
  SECTION("the rest of a drain") {
    run.steps_sent = 20;
    run.SyncInTurn();
    REQUIRE(run.lease().overlap > 0);
    CHECK(run.lease().turn_steps == 0);
  }
  SECTION("a new codec") {
    run.SyncInTurn();
    run.policy.codec_up = Codec::kInt2;
    CHECK(TurnSteps(run.context(), run.lease()) == 0);
  }
  SECTION("the cosine screen") {
    run.policy.screen_cosine = 0;
    run.SyncInTurn();
    REQUIRE(run.lease().overlap > 0);
    CHECK(run.Shown(&LeaseView::take_after) == Turns(4, 0));
  }
}

TEST_CASE("a round in turn is released on its first parts") {
  TurnsRun run;
  run.SyncInTurn();
  run.SendFirstParts();
  REQUIRE(run.state.released.has_value());
  CHECK(MemberNames(run.closed()) == run.names);
  CHECK(run.closed().members[0].ScreenedNorm().whole == Approx(2));
  CHECK(run.Shown(&LeaseView::take_after) == Turns{12, 24, 36});
}

TEST_CASE("parts that wait for the release do not miss the deadline") {
  TurnsRun run;
  run.seconds_a_part = 10;
  run.SyncInTurn();
  run.SendPart("a", run.Trained("a"), 0);
  run.Pass(absl::Seconds(999), run.names);
  CHECK(run.Shown(&LeaseView::take_after) == Turns{0, 12, 24, 36});
  run.Pass(absl::Seconds(2), run.names);
  REQUIRE(run.state.released.has_value());
  CHECK(MemberNames(run.closed()) == Names{"a"});
}

TEST_CASE("an outlier or a copy in the first part is refused whole") {
  TurnsRun run(Names{"a", "b", "c", "d"});
  run.SyncInTurn();
  const bool copies = GENERATE(false, true);
  for (const char* name : {"a", "b", "c"})
    run.SendPart(name, run.Trained(name), 0);
  run.SendPart("d", copies ? run.Trained("a") : run.Trained("d", 1000), 0);
  REQUIRE(run.state.released.has_value());
  CHECK(MemberNames(run.closed()) == Names{"a", "b", "c"});
  CHECK(run.View("d").leases.empty());
  CHECK(run.View("d").refused_round == run.round());
}

TEST_CASE("a later part is held to the forecast") {
  TurnsRun run;
  run.SyncInTurn();
  run.SendFirstParts();
  // The forecast of the whole update is 2, and 40 times that is allowed.
  run.SendPart("a", run.Trained("a", 70), 1);
  CHECK(run.Count<UpdateRefused>() == 0);
  run.SendPart("b", run.Trained("b", 90), 1);
  REQUIRE(run.Count<UpdateRefused>() > 0);
  CHECK_THAT(run.LastFact<UpdateRefused>()->reason,
             Catch::Contains("part 2 of 4 brings the update's norm"));
  CHECK(run.closed().fragment == 1);
  CHECK(MemberNames(run.closed()) == Names{"a"});
}

TEST_CASE("a first part without a forecast calls for the others at once") {
  TurnsRun run;
  run.SyncInTurn();
  run.SendPart("a", run.Trained("a", 0), 0);
  CHECK(run.Shown(&LeaseView::take_after) == Turns(4, 0));
}

}  // namespace
}  // namespace diloco
