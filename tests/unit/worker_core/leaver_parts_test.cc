// The parts of a round stay in step while a worker leaves.
#include "tests/support/catch.h"
#include "tests/unit/worker_core/two_fragments.h"

namespace diloco {
namespace {

using Kind = Action::Kind;

TEST_CASE("a leaver merges no part while another awaits its receipt") {
  TwoFragments run;
  run.rules.whole_rounds = true;
  run.rules.late = LatePolicy::kCarry;
  run.Train(1);
  run.view.leaving = Leaving::kWithSteps;
  run.Deliver(0);
  HeldFragment& second = run.local.fragments[1];
  second.job = FragmentJob::kUpload;
  for (const uint32_t part : {0, 1}) run.Publish(part, 4);
  CHECK(run.Next().kind == Kind::kWait);
  second.job = FragmentJob::kNone;
  second.state = GENERATE(SyncState::kAccepted, SyncState::kLate);
  CHECK(run.Next().kind ==
        (second.delivered() ? Kind::kLeave : Kind::kCatchUp));
}

TEST_CASE("an overlap continues after one part of its result is merged") {
  TwoFragments run;
  run.rules.whole_rounds = true;
  for (ViewInput::Fragment& seen : run.view.fragments) seen.lease->overlap = 2;
  run.Train(1);
  for (const uint32_t part : {0, 1}) {
    run.Deliver(part);
    run.Publish(part, 4);
  }
  CHECK(run.Next().kind == Kind::kStep);
  FinishCatchUp(run.local, 0, 4, /*carry=*/false);
  CHECK(run.Train(1).kind == Kind::kStep);
  CHECK(run.Train(1).kind == Kind::kCatchUp);
}

TEST_CASE("a leaver takes no step between the parts of its update") {
  TwoFragments run;
  run.rules.whole_rounds = true;
  run.Train(2);
  run.view.leaving = Leaving::kAfterWindow;
  run.Deliver(1);
  CHECK(run.Next().kind == Kind::kSubmit);
}

}  // namespace
}  // namespace diloco
