#include "worker/core/session_machine.h"

#include "tests/support/catch.h"
#include "tests/unit/worker_core/two_fragments.h"

namespace diloco {
namespace {

using Kind = Action::Kind;

ViewInput Running(uint64_t version, uint64_t round, uint32_t steps) {
  ViewInput view;
  view.phase = RunPhase::kRunning;
  view.fragments.resize(1);
  view.fragments[0].version = version;
  view.fragments[0].lease = LeaseView{round, version, steps, false};
  return view;
}

// Of one fragment.
struct Local : LocalState {
  Local() { fragments.resize(1); }
  explicit Local(uint64_t version) : Local() { fragments[0].version = version; }
  Window& window() { return fragments[0].window; }
};

Action Next(const LocalState& local, const ViewInput& view, LatePolicy late) {
  return NextAction(local, view, {late, 0, false});
}

Kind Next(const LocalState& local, const ViewInput& view) {
  return Next(local, view, LatePolicy::kCarry).kind;
}

TEST_CASE("a worker without theta pulls it first") {
  REQUIRE(Next(Local(), Running(3, 4, 10)) == Kind::kPull);
}

TEST_CASE("a worker whose copy has another digest pulls afresh") {
  Local local(3);
  ViewInput view = Running(3, 4, 10);
  view.fragments[0].damaged = true;
  REQUIRE(Next(local, view) == Kind::kPull);
  local.window() = {
      .round = 4, .base_version = 3, .steps_done = 2, .tokens = 20, .steps = 2};
  REQUIRE(Next(local, view) == Kind::kPull);
}

TEST_CASE("a lease is begun, stepped through and submitted") {
  Local local(3);
  const ViewInput view = Running(3, 4, 2);
  REQUIRE(Next(local, view) == Kind::kBegin);
  BeginWindow(local, *view.fragments[0].lease, /*carry=*/false);
  REQUIRE(Next(local, view) == Kind::kStep);
  local.window().steps_done = local.window().steps = 1;
  REQUIRE(Next(local, view) == Kind::kStep);
  local.window().steps_done = local.window().steps = 2;
  REQUIRE(Next(local, view) == Kind::kSubmit);
  local.fragments[0].state = SyncState::kAccepted;
  REQUIRE(Next(local, view) == Kind::kWait);
}

TEST_CASE("data is wanted for the steps that no result has to come before") {
  // Windows of 8 steps that end after 1, 3 and 6 more.
  LocalState local;
  local.fragments.resize(3);
  ViewInput view;
  view.phase = RunPhase::kRunning;
  view.fragments.resize(3);
  for (uint32_t i = 0; i < 3; ++i) {
    view.fragments[i].version = 3;
    view.fragments[i].lease = LeaseView{4, 3, 8, false};
    local.fragments[i].version = 3;
    local.fragments[i].window = {.round = 4, .base_version = 3};
  }
  local.fragments[0].window.steps_done = 7;
  local.fragments[1].window.steps_done = 5;
  local.fragments[2].window.steps_done = 2;
  const SyncRules exact = {LatePolicy::kCarry, /*overlap=*/2, /*slip=*/false};
  CHECK(StepsAhead(local, view, exact) == 3);
  // Taken, and one of the two steps is made.
  local.fragments[0].state = SyncState::kTaken;
  local.fragments[0].ahead.steps = 1;
  CHECK(StepsAhead(local, view, exact) == 1);
  const SyncRules slip = {LatePolicy::kCarry, /*overlap=*/2, /*slip=*/true};
  CHECK(StepsAhead(local, view, slip) == 8);
}

TEST_CASE("a window that is full is submitted, whatever the lease has left") {
  Local local(3);
  ViewInput view = Running(3, 4, 5);
  view.fragments[0].lease->window_steps = 8;
  local.window() = {.round = 4, .base_version = 3, .tokens = 70, .steps = 7};
  REQUIRE(Next(local, view) == Kind::kStep);
  local.window().steps_done = 1;
  local.window().steps = 8;
  REQUIRE(Next(local, view) == Kind::kSubmit);
}

TEST_CASE("after a cold start the probe comes first, on the newest version") {
  Local local;
  local.probe_due = true;
  ViewInput view = Running(3, 4, 5);
  view.evals = {{3, 0, {}}};
  REQUIRE(Next(local, view) == Kind::kPull);
  local.fragments[0].version = 2;
  REQUIRE(Next(local, view) == Kind::kCatchUp);
  local.fragments[0].version = 3;
  REQUIRE(Next(local, view) == Kind::kProbe);
  local.probe_due = false;
  REQUIRE(Next(local, view) == Kind::kEvaluate);
}

TEST_CASE("an update that the coordinator already has is not trained again") {
  ViewInput view = Running(3, 4, 2);
  view.fragments[0].lease->delivered = true;
  REQUIRE(Next(Local(3), view) == Kind::kWait);
}

TEST_CASE("C6.5 a late worker carries its steps into the next round") {
  Local local(3);
  local.window() = {
      .round = 4, .base_version = 3, .steps_done = 5, .tokens = 50, .steps = 5};
  const ViewInput view = Running(4, 5, 2);
  const Action action = Next(local, view, LatePolicy::kCarry);
  REQUIRE(action.kind == Kind::kCatchUp);
  REQUIRE(action.carry);
  FinishCatchUp(local, 0, 4, true);
  REQUIRE(Next(local, view) == Kind::kBegin);
  BeginWindow(local, *view.fragments[0].lease, /*carry=*/true);
  REQUIRE(local.window().steps_done == 0);
  REQUIRE(local.window().tokens == 50);
  REQUIRE(local.window().steps == 5);
}

TEST_CASE("late: next and discount hand the steps in from their old base") {
  const LatePolicy late = GENERATE(LatePolicy::kNext, LatePolicy::kDiscount);
  Local local(3);
  local.window() = {
      .round = 4, .base_version = 3, .steps_done = 5, .tokens = 50, .steps = 5};
  ViewInput view = Running(4, 5, 2);
  Action action = Next(local, view, late);
  REQUIRE(action.kind == Kind::kBegin);
  REQUIRE(action.carry);
  BeginWindow(local, *view.fragments[0].lease, /*carry=*/true);
  CHECK(local.window().steps == 5);
  REQUIRE(Next(local, view, late).kind == Kind::kStep);
  local.window().steps_done = 2;
  REQUIRE(Next(local, view, late).kind == Kind::kSubmit);
  local.fragments[0].state = SyncState::kAccepted;
  // Also in a view from before it was delivered.
  REQUIRE(Next(local, view, late).kind == Kind::kWait);
  // Its result is there, or there is none: void, or the run's end.
  REQUIRE(Next(local, Running(4, 6, 2), late).kind == Kind::kCatchUp);
  ViewInput finished = view;
  finished.phase = RunPhase::kFinished;
  REQUIRE(Next(local, finished, late).kind == Kind::kCatchUp);
  action = Next(local, Running(5, 6, 2), late);
  REQUIRE(action.kind == Kind::kCatchUp);
  REQUIRE_FALSE(action.carry);
}

TEST_CASE(
    "late: next, without a seat the new version is taken in, as by carry") {
  Local local(3);
  local.window() = {
      .round = 4, .base_version = 3, .steps_done = 5, .tokens = 50, .steps = 5};
  ViewInput view = Running(4, 5, 2);
  view.fragments[0].lease.reset();
  const Action action = Next(local, view, LatePolicy::kNext);
  REQUIRE(action.kind == Kind::kCatchUp);
  REQUIRE(action.carry);
}

TEST_CASE("C6.5 late: reject drops the steps and says so") {
  Local local(3);
  local.window() = {
      .round = 4, .base_version = 3, .steps_done = 5, .tokens = 50, .steps = 5};
  const Action action = Next(local, Running(4, 5, 2), LatePolicy::kReject);
  REQUIRE(action.kind == Kind::kCatchUp);
  REQUIRE_FALSE(action.carry);
  REQUIRE(action.reason.find("5 steps are dropped") != std::string::npos);
  FinishCatchUp(local, 0, 4, false);
  REQUIRE(local.window() == Window{});
}

TEST_CASE("an update whose receipt has not come is not said to be dropped") {
  Local local(3);
  local.window() = {
      .round = 4, .base_version = 3, .steps_done = 5, .tokens = 50, .steps = 5};
  local.fragments[0].state = SyncState::kTaken;
  const Action action = Next(local, Running(4, 5, 2), LatePolicy::kReject);
  REQUIRE(action.kind == Kind::kCatchUp);
  REQUIRE(action.reason ==
          "round 4 closed before this worker's update was acknowledged; unless "
          "it arrived in time, its 5 steps are dropped");
}

TEST_CASE("a delivered window is replaced, not carried") {
  Local local(3);
  local.window() = {
      .round = 4, .base_version = 3, .steps_done = 2, .tokens = 20, .steps = 2};
  local.fragments[0].state = SyncState::kAccepted;
  const Action action = Next(local, Running(4, 5, 2), LatePolicy::kCarry);
  REQUIRE(action.kind == Kind::kCatchUp);
  REQUIRE_FALSE(action.carry);
}

TEST_CASE("C6.4 a new lease on the same base starts from the anchor") {
  // Round 4 was void.
  const ViewInput view = Running(3, 5, 2);
  Local local(3);
  local.window() = {
      .round = 4, .base_version = 3, .steps_done = 2, .tokens = 20, .steps = 2};
  SECTION("after a delivered or refused update") {
    local.fragments[0].state = SyncState::kAccepted;
    const Action action = Next(local, view, LatePolicy::kCarry);
    REQUIRE(action.kind == Kind::kBegin);
    REQUIRE_FALSE(action.carry);
    BeginWindow(local, *view.fragments[0].lease, action.carry);
    REQUIRE(local.window() == Window{.round = 5, .base_version = 3});
  }
  SECTION("after an unsent window under late: reject") {
    const Action action = Next(local, view, LatePolicy::kReject);
    REQUIRE(action.kind == Kind::kBegin);
    REQUIRE_FALSE(action.carry);
    REQUIRE(action.reason.find("2 steps are dropped") != std::string::npos);
  }
  SECTION("but unsent steps are carried under late: carry") {
    const Action action = Next(local, view, LatePolicy::kCarry);
    REQUIRE(action.kind == Kind::kBegin);
    REQUIRE(action.carry);
    BeginWindow(local, *view.fragments[0].lease, action.carry);
    REQUIRE(local.window().steps == 2);
    REQUIRE(local.window().tokens == 20);
    REQUIRE(local.window().steps_done == 0);
  }
}

TEST_CASE("evaluation happens at any step of a window, once a slice") {
  Local local(3);
  ViewInput view = Running(3, 4, 2);
  view.evals = {{2, 0, {}}, {3, 1, {}}};
  const Action action = Next(local, view, LatePolicy::kCarry);
  REQUIRE(action.kind == Kind::kEvaluate);
  REQUIRE(action.slice == 1);
  local.evaluated.push_back(1);
  REQUIRE(Next(local, view) == Kind::kBegin);
  local.window().round = 4;
  local.window().steps_done = local.window().steps = 1;
  REQUIRE(Next(local, view) == Kind::kStep);
  view.evals.push_back({3, 2, {}});
  REQUIRE(Next(local, view) == Kind::kEvaluate);
}

TEST_CASE("a copy of theta is evaluated when each fragment's version is held") {
  LocalState local;
  local.fragments.resize(2);
  local.fragments[0].version = 3;
  local.fragments[1].version = 2;
  CHECK(ThetaVersion(local) == 5);
  ViewInput view;
  view.phase = RunPhase::kRunning;
  view.fragments.resize(2);
  view.evals = {{5, 0, {2, 3}}, {5, 1, {3, 2}}};
  const Action action = Next(local, view, LatePolicy::kCarry);
  CHECK(action.kind == Kind::kEvaluate);
  CHECK(action.slice == 1);
  CHECK(action.version == 5);
}

TEST_CASE("a finished run is evaluated, then left") {
  Local local(7);
  ViewInput view;
  view.phase = RunPhase::kFinished;
  view.fragments.resize(1);
  view.fragments[0].version = 7;
  view.evals = {{7, 0, {}}};
  REQUIRE(Next(local, view) == Kind::kEvaluate);
  local.evaluated.push_back(0);
  REQUIRE(Next(local, view) == Kind::kFinish);
}

TEST_CASE("C5.4 a leaving worker finishes its window or hands in its steps") {
  Local local(3);
  ViewInput view = Running(3, 4, 4);
  BeginWindow(local, *view.fragments[0].lease, /*carry=*/false);
  local.window().steps_done = local.window().steps = 2;
  view.leaving = Leaving::kAfterWindow;
  REQUIRE(Next(local, view) == Kind::kStep);
  view.leaving = Leaving::kWithSteps;
  REQUIRE(Next(local, view) == Kind::kSubmit);
  local.fragments[0].state = SyncState::kAccepted;
  REQUIRE(Next(local, view) == Kind::kLeave);
}

TEST_CASE("C5.4 a leaving worker takes on nothing new") {
  const Leaving leaving = GENERATE(Leaving::kAfterWindow, Leaving::kWithSteps);
  ViewInput view = Running(3, 4, 2);
  view.leaving = leaving;
  SECTION("nothing is held yet") {
    REQUIRE(Next(Local(), view) == Kind::kLeave);
  }
  SECTION("a lease that was not begun") {
    REQUIRE(Next(Local(3), view) == Kind::kLeave);
  }
  SECTION("a version that came out") {
    Local local(2);
    local.window() = {
        .round = 3, .base_version = 2, .steps_done = 1, .steps = 1};
    REQUIRE(Next(local, view) == Kind::kLeave);
  }
  SECTION("an evaluation") {
    view.evals.push_back({3, 0, {}});
    view.fragments[0].lease.reset();
    REQUIRE(Next(Local(3), view) == Kind::kLeave);
  }
  SECTION("no step was done") {
    Local local(3);
    BeginWindow(local, *view.fragments[0].lease, /*carry=*/false);
    REQUIRE(Next(local, view) ==
            (leaving == Leaving::kAfterWindow ? Kind::kStep : Kind::kLeave));
  }
  SECTION("the run is over") {
    view.phase = RunPhase::kFinished;
    REQUIRE(Next(Local(3), view) == Kind::kFinish);
  }
}

TEST_CASE("a window of which an update was taken is not trained on") {
  Local local(3);
  const ViewInput view = Running(3, 4, 5);
  BeginWindow(local, *view.fragments[0].lease, /*carry=*/false);
  local.window().steps_done = local.window().steps = 2;
  REQUIRE(Next(local, view) == Kind::kStep);
  local.fragments[0].state = SyncState::kTaken;
  REQUIRE(Next(local, view) == Kind::kSubmit);
}

TEST_CASE("a window fits when its steps and its upload do") {
  CHECK(WindowFits(4, 2.0, 1.5, absl::Seconds(10)));
  CHECK_FALSE(WindowFits(4, 2.0, 2.5, absl::Seconds(10)));
  CHECK_FALSE(WindowFits(5, 2.0, 1.5, absl::Seconds(10)));
  // Not measured.
  CHECK_FALSE(WindowFits(1, 0, 1.5, absl::Seconds(10)));
  CHECK_FALSE(WindowFits(1, 2.0, 0, absl::Seconds(10)));
}

TEST_CASE("a lease on another base than the one held waits for the next view") {
  ViewInput view = Running(3, 4, 2);
  view.fragments[0].lease->base_version = 2;
  REQUIRE(Next(Local(3), view) == Kind::kWait);
}

TEST_CASE("each fragment is due when its own window is over") {
  TwoFragments run;
  Action next = run.Train(9);
  CHECK(next.kind == Kind::kSubmit);
  CHECK(next.fragment == 1);
  CHECK(run.local.fragments[0].window.steps_done == 2);
  run.Deliver(1);
  // Without overlap nothing is trained until the result is merged.
  next = run.Next();
  CHECK(next.kind == Kind::kWait);
  CHECK(next.reason.find("(fragment 1)") != std::string::npos);
  run.Publish(1, 4);
  next = run.Next();
  CHECK(next.kind == Kind::kCatchUp);
  CHECK(next.fragment == 1);
  CHECK_FALSE(next.carry);
  FinishCatchUp(run.local, 1, 4, next.carry);
  next = run.Train(9);
  CHECK(next.kind == Kind::kSubmit);
  CHECK(next.fragment == 0);
  CHECK(run.local.fragments[0].window.steps == 4);
  CHECK(run.local.fragments[1].window.steps == 2);
}

TEST_CASE("exact: a result is merged after as many steps as the overlap has") {
  TwoFragments run;
  run.rules.overlap = 1;
  REQUIRE(run.Train(9).kind == Kind::kSubmit);
  run.Deliver(1);
  // It is there at once, and still merged after the next step.
  run.Publish(1, 4);
  CHECK(run.Next().kind == Kind::kStep);
  const Action next = run.Train(9);
  CHECK(next.kind == Kind::kCatchUp);
  CHECK(next.fragment == 1);
  CHECK(run.local.fragments[1].ahead.steps == 1);
  FinishCatchUp(run.local, 1, 4, next.carry);
  // The step since the take is the first of the next window.
  CHECK(run.local.fragments[1].window.steps == 1);
  CHECK(run.local.fragments[1].ahead == Window{});
  CHECK(run.Train(1).fragment == 0);
  run.Deliver(0);
  run.Publish(0, 4);
  run.Train(1);
  FinishCatchUp(run.local, 0, 4, false);
  // Taken after step 2, so the next take is after step 6.
  CHECK(run.Train(9).fragment == 1);
  CHECK(run.local.fragments[1].window.steps == 4);
  CHECK(run.local.fragments[1].window.tokens == 40);
  CHECK(run.local.fragments[0].window.steps == 2);
}

// The first one is due at step 8 and the second one at step 10 of the run.
struct DueSteps : TwoFragments {
  DueSteps() {
    for (int i = 0; i < 2; ++i) {
      LeaseView& lease = *view.fragments[i].lease;
      lease.steps = 4;
      lease.due_step = i == 0 ? 8 : 10;
      lease.round_steps = 4;
      HeldFragment& held = local.fragments[i];
      held.window.round = lease.round;
      held.window.base_version = lease.base_version;
    }
    Done(0, 2);
    Done(1, 0);
  }
  LeaseView& lease(uint32_t fragment) {
    return *view.fragments[fragment].lease;
  }
  void Done(uint32_t fragment, uint32_t steps) {
    Window& window = local.fragments[fragment].window;
    window.steps = window.steps_done = steps;
  }
};

TEST_CASE("windows that lie as the run's rounds do are all filled") {
  DueSteps run;
  const Action next = run.Train(9);
  CHECK(next.kind == Kind::kSubmit);
  CHECK(next.fragment == 0);
  CHECK(next.reason.empty());
  CHECK(run.local.fragments[0].window.steps == 4);
  CHECK(run.local.fragments[1].window.steps == 2);
}

TEST_CASE("a window that lies too late is handed in when it is its turn") {
  DueSteps run;
  run.Done(1, 1);  // One step further than the first one's: that is shortened.
  const Action next = run.Train(9);
  CHECK(next.kind == Kind::kSubmit);
  CHECK(next.fragment == 0);
  CHECK(next.reason ==
        "submitting 3 steps of round 4, 1 early, because this fragment is due "
        "(fragment 0)");
  CHECK(run.local.fragments[1].window.steps == 2);
}

TEST_CASE("the pace of a slower worker does not shorten its windows") {
  DueSteps run;
  // It makes one step while others make two.
  run.lease(0).steps = run.lease(1).steps = 2;
  run.Done(0, 1);
  const Action next = run.Train(9);
  CHECK(next.kind == Kind::kSubmit);
  CHECK(next.fragment == 0);
  CHECK(run.local.fragments[0].window.steps == 2);
  CHECK(run.local.fragments[1].window.steps == 1);
}

TEST_CASE("nobody waits for a round while an earlier one waits for him") {
  DueSteps run;
  run.lease(0).window_steps = 9;  // Outlasts rounds: shortened by no other.
  run.Done(1, 3);
  Action next = run.Train(9);
  REQUIRE(next.fragment == 1);
  REQUIRE(run.local.fragments[0].window.steps == 3);
  run.local.fragments[1].state = SyncState::kTaken;
  SECTION("whose update is under way") {
    run.local.fragments[1].job = FragmentJob::kUpload;
  }
  SECTION("whose result is not there") { run.Deliver(1); }
  next = run.Next();
  CHECK(next.kind == Kind::kSubmit);
  CHECK(next.fragment == 0);
}

TEST_CASE("steps after a short late lease make no other fragment due") {
  DueSteps run;
  run.rules.slip = true;
  run.lease(1).steps = 1;
  run.lease(0).due_step = run.lease(1).due_step + 3;
  run.Done(0, 1);
  run.Done(1, 1);
  run.Deliver(1);
  CountStep(run.local);
  CHECK(run.Next().kind != Kind::kSubmit);
}

TEST_CASE("an empty window and a later round are not handed in early") {
  DueSteps run;
  run.lease(0).window_steps = 9;
  run.Done(1, 4);
  REQUIRE(run.Next().fragment == 1);
  run.Deliver(1);
  REQUIRE(run.Next().kind == Kind::kSubmit);
  SECTION("nothing in it") {
    // Others may wait for this fragment, so it gets a step and is submitted.
    run.Done(0, 0);
    CHECK(run.Train(9).kind == Kind::kSubmit);
    CHECK(run.local.fragments[0].window.steps == 1);
  }
  SECTION("the overlap of its round before is not over") {
    run.rules.overlap = 1;
    run.local.fragments[1].window.last = true;
    run.local.fragments[0].state = SyncState::kAccepted;
    ++run.lease(0).round;
    CHECK(run.Next().kind == Kind::kStep);
  }
  SECTION("due after the one waited for") {
    run.lease(0).due_step = 12;
    CHECK(run.Next().kind == Kind::kWait);
  }
}

TEST_CASE("a last window is filled, unless somebody could wait for it") {
  DueSteps run;
  run.lease(0).last = run.lease(1).last = true;
  run.lease(1).due_step = 8;
  run.Done(1, 3);
  Action next = run.Train(9);
  REQUIRE(next.fragment == 1);
  run.Deliver(1);
  next = run.Next();
  CHECK(next.kind == Kind::kSubmit);
  CHECK(next.fragment == 0);
  run.lease(0).due_step = 9;
  CHECK(run.Next().kind == Kind::kWait);
}

TEST_CASE("two workers do not wait for each other at the same due step") {
  const uint32_t first = GENERATE(0, 1);
  const uint32_t second = 1 - first;
  const auto waiting_for = [](uint32_t fragment) {
    DueSteps run;
    run.rules.overlap = 2;
    for (uint32_t i = 0; i < 2; ++i) {
      run.lease(i).due_step = 8;
      run.lease(i).last = true;
    }
    run.Done(fragment, 4);
    run.local.fragments[fragment].window.last = true;
    run.Deliver(fragment);
    return run;
  };
  // One worker waits for `second`, within the overlap of `first`.
  DueSteps slow = waiting_for(second);
  slow.local.fragments[first].state = SyncState::kAccepted;
  ++slow.lease(first).round;
  CHECK(slow.Next().kind == Kind::kWait);
  // The other waits for `first`, so it must submit `second` as it is.
  DueSteps fast = waiting_for(first);
  fast.Done(second, GENERATE(0, 3));
  const Action next = fast.Train(1);
  CHECK(next.kind == Kind::kSubmit);
  CHECK(next.fragment == second);
}

TEST_CASE("nothing that was trained after the run's last window is left") {
  LocalState local;
  local.fragments.assign(2,
                         {.state = SyncState::kAccepted,
                          .version = 3,
                          .window = {.round = 4, .base_version = 3, .steps = 4},
                          // As the window of another fragment was finished.
                          .ahead = {.steps_done = 2, .tokens = 20, .steps = 2},
                          .stretches = {}});
  local.fragments[1].window.last = true;
  FinishCatchUp(local, 0, 4, /*carry=*/false);
  CHECK(local.fragments[0].window.steps == 2);
  FinishCatchUp(local, 1, 4, /*carry=*/false);
  CHECK(local.fragments[1].window == Window{});
  CHECK(local.fragments[1].ahead == Window{});
}

TEST_CASE("exact: a result that is not there after the overlap is waited for") {
  TwoFragments run;
  run.rules.overlap = 1;
  REQUIRE(run.Train(9).kind == Kind::kSubmit);
  run.Deliver(1);
  CHECK(run.Train(9).kind == Kind::kWait);
  CHECK(run.local.fragments[1].ahead.steps == 1);
}

TEST_CASE("slip: a fragment that is through holds up no other's last window") {
  TwoFragments run;
  run.rules.overlap = 2;
  run.rules.slip = GENERATE(true, false);
  for (ViewInput::Fragment& seen : run.view.fragments) seen.lease->last = true;
  REQUIRE(run.Train(9).kind == Kind::kSubmit);
  run.Deliver(1);
  if (run.rules.slip) {
    // The round of the other one may wait for these two steps.
    CHECK(run.Next().kind == Kind::kStep);
    const Action next = run.Train(9);
    CHECK(next.kind == Kind::kSubmit);
    CHECK(next.fragment == 0);
    CHECK(run.local.fragments[0].window.steps == 4);
    run.Deliver(0);
  }
  // Nothing is trained for nothing.
  CHECK(run.Next().kind == Kind::kWait);
}

TEST_CASE("slip: a result is merged when it is there") {
  TwoFragments run;
  run.rules.overlap = 2;
  run.rules.slip = true;
  REQUIRE(run.Train(9).fragment == 1);
  run.Deliver(1);
  SECTION("earlier than the overlap") {
    run.Publish(1, 4);
    CHECK(run.Next().kind == Kind::kCatchUp);
  }
  SECTION("later, and training goes on until then") {
    CHECK(run.Train(2).kind == Kind::kSubmit);
    run.Deliver(0);
    CHECK(run.Train(2).kind == Kind::kWait);
    CHECK(run.local.fragments[1].ahead.steps == 4);
    run.Publish(1, 4);
    const Action next = run.Next();
    CHECK(next.kind == Kind::kCatchUp);
    FinishCatchUp(run.local, 1, 4, next.carry);
    // A due step that came meanwhile extends the window: it is over now.
    BeginWindow(run.local, *run.view.fragments[1].lease, true);
    CHECK(run.Next().kind == Kind::kSubmit);
    CHECK(run.local.fragments[1].window.steps == 4);
  }
}

TEST_CASE("slip: a round that closed without the worker does not pause it") {
  TwoFragments run;
  run.rules.overlap = 2;
  run.rules.slip = GENERATE(true, false);
  run.view.fragments[0].lease->steps = 9;
  REQUIRE(run.Train(1).kind == Kind::kStep);
  run.Publish(1, 2);
  HeldFragment& missed = run.local.fragments[1];
  missed.job = FragmentJob::kDownload;
  CHECK(run.Train(9).kind == Kind::kWait);
  CHECK(missed.window.steps_done == (run.rules.slip ? 4 : 1));
  missed.job = FragmentJob::kNone;
  CHECK(run.Next().kind == Kind::kCatchUp);
}

TEST_CASE("nothing is trained ahead of a run's last result") {
  TwoFragments run;
  run.rules.overlap = 2;
  for (ViewInput::Fragment& fragment : run.view.fragments) {
    fragment.lease->steps = 2;
    fragment.lease->last = true;
  }
  CHECK(run.Train(9).fragment == 0);
  CHECK(run.local.fragments[0].window.last);
  run.Deliver(0);
  CHECK(run.Next().fragment == 1);
  run.Deliver(1);
  CHECK(run.Next().kind == Kind::kWait);
}

TEST_CASE("C6.5 a late update is carried with the steps since its take") {
  TwoFragments run;
  run.rules.overlap = 1;
  REQUIRE(run.Train(9).fragment == 1);
  run.local.fragments[1].state = SyncState::kTaken;
  run.Publish(1, 4);
  CHECK(run.Next().kind == Kind::kStep);
  const Action next = run.Train(1);
  CHECK(next.kind == Kind::kCatchUp);
  CHECK(next.carry);
  FinishCatchUp(run.local, 1, 4, next.carry);
  const Window& window = run.local.fragments[1].window;
  CHECK(window.steps == 3);
  CHECK(window.tokens == 30);
  // Only the step since the take counts for the next lease.
  CHECK(run.Train(0).kind == Kind::kStep);
  CHECK(window.steps_done == 1);
}

TEST_CASE("a fragment whose rounds are over holds up no other") {
  TwoFragments run;
  // Its last result is merged.
  run.local.fragments[0].window = Window{};
  run.view.fragments[0].lease.reset();
  const Action next = run.Train(0);
  CHECK(next.kind == Kind::kStep);
  // While a result of the other is waited for, and without work for either,
  // there is nothing to train.
  REQUIRE(run.Train(9).fragment == 1);
  run.Deliver(1);
  CHECK(run.Next().kind == Kind::kWait);
  run.view.fragments[1].lease.reset();
  run.local.fragments[1].window = Window{};
  CHECK(run.Next().kind == Kind::kWait);
}

TEST_CASE("a paused run is not trained ahead of") {
  TwoFragments run;
  run.rules.overlap = 2;
  REQUIRE(run.Train(9).fragment == 1);
  run.Deliver(1);
  run.view.phase = RunPhase::kPaused;
  CHECK(run.Next().kind == Kind::kWait);
}

TEST_CASE("a leaving worker hands in what is done of every fragment") {
  TwoFragments run;
  run.Train(1);
  run.view.leaving = Leaving::kWithSteps;
  CHECK(run.Next().fragment == 0);
  CHECK(run.Next().kind == Kind::kSubmit);
  run.Deliver(0);
  CHECK(run.Next().fragment == 1);
  CHECK(run.Next().kind == Kind::kSubmit);
  run.Deliver(1);
  CHECK(run.Next().kind == Kind::kLeave);
}

TEST_CASE("a step's progress is that of the fragment which is furthest") {
  TwoFragments run;
  run.rules.overlap = 1;
  run.view.fragments[0].lease->progress = 0.5;
  run.view.fragments[0].lease->progress_step = 0.125;
  run.view.fragments[1].lease->progress = 0.25;
  run.view.fragments[1].lease->progress_step = 0.125;
  run.Train(0);
  CHECK(ProgressOfNextStep(run.local) == 0.625);
  run.Train(2);
  run.Deliver(1);
  // The steps since a take are behind those of its window.
  run.local.fragments[0].window.progress = 0;
  run.Train(1);
  CHECK(ProgressOfNextStep(run.local) == 0.25 + 4 * 0.125);
}

TEST_CASE("a step's version and round are told where they change") {
  Local local(3);
  HeldFragment& fragment = local.fragments[0];
  const auto step_at = [&local](uint64_t position) {
    Apply(local,
          [=](RoundMachine& machine) { machine.StepBegun({}, position); });
  };
  fragment.window.round = 4;
  step_at(100);
  step_at(110);
  // Carried into the next round; then over two versions, and into a round.
  fragment.window.round = 5;
  step_at(120);
  fragment.window.round = 0;
  fragment.version = 4;
  step_at(130);
  fragment.version = 6;
  step_at(130);
  fragment.window.round = 7;
  step_at(130);
  const std::vector<Stretch> sent = fragment.stretches;
  REQUIRE(sent == std::vector<Stretch>{
                      {100, 3, 4}, {120, 3, 5}, {130, 4, 0}, {130, 6, 7}});
  // After the update was taken, and before it was accepted.
  fragment.window.round = 8;
  step_at(130);
  fragment.state = SyncState::kTaken;
  Apply(local, [&](RoundMachine& machine) { machine.Accepted(0, sent); });
  REQUIRE(fragment.stretches == std::vector<Stretch>{{130, 6, 8}});

  for (uint64_t i = 0; i < 2 * kMaxStretches; ++i) {
    ++fragment.window.round;
    step_at(200 + i);
  }
  REQUIRE(fragment.stretches.size() == kMaxStretches);
  REQUIRE(fragment.stretches.back().begin == 200 + 2 * kMaxStretches - 1);
}

TEST_CASE("data is wanted for the steps that come before a merge") {
  Local local(3);
  ViewInput view = Running(3, 4, 10);
  BeginWindow(local, *view.fragments[0].lease, /*carry=*/false);
  const SyncRules overlapping{LatePolicy::kCarry, /*overlap=*/2, false};
  CHECK(StepsAhead(local, view, overlapping) == 10);
  // Taken: two more steps, and only then its result.
  local.window().steps_done = local.window().steps = 10;
  local.fragments[0].state = SyncState::kTaken;
  CHECK(StepsAhead(local, view, overlapping) == 2);
  local.fragments[0].ahead.steps = 1;
  view.fragments[0].lease.reset();
  CHECK(StepsAhead(local, view, overlapping) == 1);
  // None come behind the last window.
  local.window().last = true;
  CHECK(StepsAhead(local, view, overlapping) == 0);
}

}  // namespace
}  // namespace diloco
