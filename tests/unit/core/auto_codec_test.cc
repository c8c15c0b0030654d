#include "coordinator/core/auto_codec.h"

#include "absl/strings/match.h"
#include "tests/support/catch.h"
#include "tests/unit/core/core_run.h"
#include "tests/unit/core/parts_run.h"

namespace diloco {
namespace {

// Windows of 10 steps of 1 s; the upload of `b` took so long.
CoreRun Measured(double upload_seconds) {
  CoreRun run;
  run.policy.up_auto = true;
  run.Join("a");
  run.Join("b");
  for (const char* name : {"a", "b"}) {
    run.soft.workers[name].step_seconds = 1;
    run.soft.workers[name].upload_seconds = 0.001;
    run.soft.workers[name].upload_codec = Codec::kFp16;
  }
  run.soft.workers["b"].upload_seconds = upload_seconds;
  return run;
}

Codec Chosen(const CoreRun& run) {
  return ChooseUplink(run.policy, run.state, run.soft)->codec;
}

TEST_CASE("the slowest upload decides how small updates must be") {
  CHECK(Chosen(Measured(0.4)) == Codec::kFp16);
  CHECK(Chosen(Measured(0.9)) == Codec::kInt8);
  CHECK(Chosen(Measured(1.5)) == Codec::kInt4);
  CHECK(Chosen(Measured(100)) == Codec::kInt4);
}

TEST_CASE("the choice waits for the last part of an upload") {
  PartsRun run({"a"});
  run.policy.up_auto = true;
  run.seconds_a_part = 0.3;
  run.Begin("a", 1);
  run.soft.workers["a"].step_seconds = 1;
  CHECK_FALSE(ChooseUplink(run.policy, run.state, run.soft).has_value());
  for (uint32_t f = 1; f < PartsRun::kParts; ++f)
    run.Send("a", run.Trained("a"), f);
  REQUIRE(ChooseUplink(run.policy, run.state, run.soft).has_value());
  CHECK(Chosen(run) == Codec::kFp16);
}

TEST_CASE("what was measured counts in the codec that it was measured with") {
  CoreRun run = Measured(0.4);
  // Settings have changed since.
  run.policy.codec_up = Codec::kInt8;
  run.soft.workers["b"].upload_codec = Codec::kE3m0;
  CHECK(Chosen(run) == Codec::kInt4);
  run.soft.workers["b"].upload_seconds = 0.1;
  CHECK(Chosen(run) == Codec::kFp16);
}

TEST_CASE("the choice says why") {
  const CoreRun run = Measured(0.9);
  CHECK(ChooseUplink(run.policy, run.state, run.soft)->reason ==
        "the slowest upload, of b, took 0.9 s in fp16, for 10 s of training; "
        "as a share of that fp16 9 % int8 4.5 %; at most 5 % is wanted");
}

TEST_CASE(
    "nothing is chosen before all are measured, or when it is not asked") {
  CoreRun run = Measured(0.9);
  run.soft.workers["a"].upload_codec.reset();
  CHECK_FALSE(ChooseUplink(run.policy, run.state, run.soft).has_value());
  run.Do(LeaveEvent{"a", "SIGTERM"});
  CHECK(Chosen(run) == Codec::kInt8);
  run.policy.up_auto = false;
  CHECK_FALSE(ChooseUplink(run.policy, run.state, run.soft).has_value());
}

}  // namespace
}  // namespace diloco
