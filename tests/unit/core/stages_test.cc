#include "common/protocol/progress.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"

namespace diloco {
namespace {

struct StagedRun : CoreRun {
  StagedRun() {
    policy.wait_for = 1;
    policy.seq_len = 10;
  }
  absl::Status Offer(const std::vector<OfferedSource>& sources,
                     uint64_t cursor = 0, const std::string& worker = "a") {
    JoinEvent event;
    event.worker = worker;
    event.new_session = absl::StrCat("session", state.revision);
    event.take_over = true;
    event.sources = sources;
    event.data_cursor = cursor;
    return Do(event).status;
  }
  absl::Status RestartSchedule() {
    SettingsEvent event;
    event.changes = {{"train.optimizer.lr", "1", "2"}};
    event.restart_schedule = true;
    return Do(event).status;
  }
  void Round() {
    Deliver("a");
    Fold();
  }
  double progress() { return View("a").leases.at(0).progress; }
  void RoundUpTo(uint64_t data_end) {
    UpdateValue value = Value("a");
    value.data_end = data_end;
    Do(Verified("a", value));
    Fold();
  }
};

TEST_CASE_METHOD(StagedRun, "only other data or weights begin a stage") {
  REQUIRE(Offer({{"here", 1, {5}, {1000}}}, 3).ok());
  REQUIRE(Offer({{"moved", 1, {5}, {1000}}}, 7).ok());
  REQUIRE(Offer({{"moved", 1, {6}, {1000}}}, 9).ok());
  const std::vector<DataStage> stages = state.workers.at("a").stages;
  REQUIRE(stages.size() == 2);
  CHECK(stages[0].begin == 0);
  CHECK(stages[1].begin == 9);
  CHECK(absl::IsInvalidArgument(Offer({{"x", -1, {5}, {1000}}})));
  CHECK(absl::IsInvalidArgument(Offer({{"x", 1, {5}, {}}})));
}

TEST_CASE_METHOD(StagedRun, "a second site on the same data is refused") {
  const OfferedSource own = {"here", 1, {5}, {1000}};
  const OfferedSource copy = {"there", 1, {5}, {1000}};
  REQUIRE(Offer({own}).ok());
  CHECK(absl::IsAlreadyExists(Offer({copy}, 0, "b")));
  CHECK(Offer({own}).ok());
  CHECK(Offer({copy, {"more", 1, {6}, {1000}}}, 0, "mixes").ok());
  LeaveEvent leave;
  leave.worker = "a";
  REQUIRE(Do(leave).status.ok());
  CHECK(Offer({copy}, 0, "b").ok());
  CHECK(absl::IsAlreadyExists(Offer({own})));
}

TEST_CASE_METHOD(StagedRun, "a lost worker returns unless it was replaced") {
  const OfferedSource own = {"here", 1, {5}, {1000}};
  const bool is_replaced = GENERATE(false, true);
  REQUIRE(Offer({own}).ok());
  Pass(policy.lease, {});
  if (is_replaced) REQUIRE(Offer({own}, 0, "b").ok());
  Do(BeatEvent{"a"});
  CHECK((state.workers.at("a").membership == Membership::kLeft) == is_replaced);
  CHECK(Do(BeatEvent{"a"}).status.ok() == !is_replaced);
}

TEST_CASE_METHOD(StagedRun, "one expected site must train on the run's text") {
  policy.private_text_awaits = true;
  policy.expected_workers = 2;
  const OfferedSource second = {"b", 1, {6}, {1000}};
  REQUIRE(Offer({{"a", 1, {5}, {1000}}}).ok());
  CHECK(absl::IsFailedPrecondition(Offer({second}, 0, "b")));
  policy.expected_workers = 0;
  CHECK(absl::IsResourceExhausted(Offer({second}, 0, "b")));
  REQUIRE(Offer({}, 0, "shared").ok());
  CHECK(Offer({second}, 0, "b").ok());
}

TEST_CASE_METHOD(StagedRun, "only a new stage gets exact shares") {
  const std::vector<OfferedSource> rare = {{"web", 9999, {5}, {9000}},
                                           {"rare", 1, {6}, {9000}}};
  const auto exact = [this] {
    return state.workers.at("a").stages.back().exact;
  };
  SECTION("not one that an earlier release began") {
    REQUIRE(Offer(rare).ok());
    CHECK(exact());
    state.workers.at("a").stages.back().exact = false;
    REQUIRE(Offer(rare).ok());
    CHECK_FALSE(exact());
  }
  SECTION("nor data that was drawn before stages existed") {
    REQUIRE(Offer({}).ok());
    RoundUpTo(1000);
    REQUIRE(Offer(rare).ok());
    CHECK_FALSE(exact());
  }
}

TEST_CASE_METHOD(StagedRun, "an update may span two stages of the data") {
  REQUIRE(Offer({{"web", 1, {5}, {9000}}}).ok());
  REQUIRE(Offer({{"code", 1, {6}, {9000}}}, 30).ok());
  RoundUpTo(1000);
  CHECK(state.data.sources == SourceTokens{{"web", 300}, {"code", 700}});
  // The worker has skipped these 5000 tokens.
  RoundUpTo(7000);
  CHECK(state.data.sources == SourceTokens{{"web", 300}, {"code", 1700}});
}

TEST_CASE_METHOD(StagedRun, "a schedule restarts after the open round") {
  REQUIRE(Offer({}).ok());
  Round();
  REQUIRE(RestartSchedule().ok());
  CHECK(progress() == 0.01);
  Round();
  CHECK(state.settings.schedule_from == 2000);
  CHECK(progress() == kProgressPerSchedule);
  Round();
  CHECK(ShareOfSchedule(progress()) == Approx(1.0 / 98));
  // The rate would otherwise stay at 0 until the schedule's begin.
  LineageStarted lineage;
  lineage.fragments.push_back({1, {}, {}, {}});
  lineage.folded_tokens = 1000;
  Record(lineage);
  CHECK(state.settings.schedule_from == 1000);
}

TEST_CASE_METHOD(StagedRun, "a worker returns from a fork without waiting") {
  REQUIRE(Offer({}).ok());
  JoinEvent event;
  event.worker = "a";
  event.new_session = "returned";
  event.from_related_run = true;
  CHECK(absl::IsAlreadyExists(Do(event).status));
  soft = StartSoft(state, now);
  CHECK(Do(event).status.ok());
}

TEST_CASE_METHOD(StagedRun,
                 "a worker with only dropped files is told to idle") {
  policy.files = std::make_shared<std::vector<DataFile>>(
      std::vector<DataFile>{{Sha256("old"), 999}, {Sha256("new"), 999}});
  policy.mixture = std::make_shared<std::vector<DataSource>>(
      std::vector<DataSource>{{0, {0}}, {1, {1}}});
  for (const char* name : {"old", "new"}) {
    JoinEvent event;
    event.worker = event.new_session = name;
    event.files = {Sha256(name)};
    REQUIRE(Do(event).status.ok());
  }
  CHECK(View("old").leases.empty());
  CHECK(View("old").notice.ends_with(kNoShareNotice));
  CHECK(CausesOf(View("old")).standstill == Standstill::kNoShare);
  CHECK(View("new").leases.size() == 1);
}

TEST_CASE_METHOD(StagedRun, "a replaced validation text is not used any more") {
  policy.eval_every = 1;
  policy.eval_sets = {{"code", {Sha256("code"), 9}, 4},
                      {"web", {Sha256("web"), 9}, 4}};
  Join("a");
  REQUIRE(View("a").evals.at(1).shard_digest == Sha256("web"));
  Do(EvalReportEvent{"a", 0, 0, 10, 10});
  REQUIRE(View("a").probe.has_value());
  SECTION("by the open evaluation") {
    policy.eval_sets.pop_back();
    CHECK(View("a").evals.empty());
    Tick();
    CHECK(Count<EvalAbandoned>() == 1);
  }
  SECTION("by a probe") {
    Do(EvalReportEvent{"a", 0, 1, 90, 30});
    CHECK(state.last_eval->loss == 2.5);
    CHECK(state.last_eval->sets.at("web") == 3);
    policy.eval_sets[0].file.digest = Sha256("other");
    CHECK_FALSE(View("a").probe.has_value());
  }
}

}  // namespace
}  // namespace diloco
