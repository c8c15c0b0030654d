#include "worker/sync/device_watch.h"

#include <thread>

#include "tests/support/catch.h"

namespace diloco {
namespace {

using Stage = DeviceWatch::Stage;
using Verdict = DeviceWatch::Verdict;

struct Watched {
  Verdict::Kind Pass(absl::Duration time) {
    return watch.Tick(time, limits).kind;
  }
  // Makes a whole call, and returns the verdict at its end.
  Verdict::Kind Take(const char* kind, absl::Duration time) {
    const DeviceWatch::Call call(kind, watch);
    return Pass(time);
  }

  DeviceWatch watch;
  DeviceWatch::Limits limits = {.timeout = absl::Minutes(2),
                                .after_the_run = absl::Seconds(30),
                                .alone = true};
};

TEST_CASE_METHOD(Watched, "the limit of a call follows the slowest so far") {
  CHECK(Take("step", absl::Minutes(1)) == Verdict::kFine);
  CHECK(Pass(absl::Hours(9)) == Verdict::kFine);
  const DeviceWatch::Call call("step", watch);
  CHECK(Pass(absl::Minutes(14)) == Verdict::kFine);
  CHECK(Pass(absl::Seconds(1)) == Verdict::kHung);
}

TEST_CASE_METHOD(Watched,
                 "the first call of a kind has a limit only on a GPU") {
  CHECK(Take("step", absl::Seconds(1)) == Verdict::kFine);
  CHECK(Take("evaluation", absl::Seconds(1)) == Verdict::kFine);
  watch.Forget("evaluation");
  const DeviceWatch::Call call("evaluation", watch);
  CHECK(Pass(absl::Hours(2)) == Verdict::kFine);
  limits.gpu = true;
  CHECK(Pass(absl::Seconds(1)) == Verdict::kHung);
}

TEST_CASE_METHOD(Watched, "a step of many micro-batches may take any time") {
  CHECK(Take("step", absl::Seconds(1)) == Verdict::kFine);
  const DeviceWatch::Call call("step", watch);
  for (int i = 0; i < 1000; ++i)
    REQUIRE(Take("micro-batch", absl::Seconds(10)) == Verdict::kFine);
}

TEST_CASE_METHOD(Watched, "a call may outlast the run only by a few steps") {
  CHECK(Take("step", absl::Minutes(1)) == Verdict::kFine);
  watch.SetStage(Stage::kRunFinished);
  CHECK(Take("step", absl::Minutes(1)) == Verdict::kFine);
  CHECK(Pass(absl::Hours(1)) == Verdict::kFine);  // A checkpoint is written.
  CHECK(Take("evaluation", absl::Minutes(4)) == Verdict::kOutlastsRun);
}

TEST_CASE_METHOD(Watched, "every call of a leaving worker has a limit") {
  limits.alone = GENERATE(false, true);
  const DeviceWatch::Call call("flattening", watch);
  CHECK(Pass(absl::Minutes(5)) == Verdict::kFine);
  watch.SetStage(Stage::kLeaving, 3);
  const Verdict verdict = watch.Tick(absl::Seconds(1), limits);
  CHECK(verdict.kind == Verdict::kHungOnLeaving);
  CHECK(verdict.exit_code == 3);
}

TEST_CASE_METHOD(Watched, "a leaving worker may be slow in any other way") {
  watch.SetStage(Stage::kLeaving);
  CHECK(Pass(absl::Hours(9)) == Verdict::kFine);  // An update is uploaded.
  const DeviceWatch::Call call("Python process", watch);
  for (int i = 0; i < 1000; ++i) {
    REQUIRE(Pass(absl::Minutes(3)) == Verdict::kFine);
    watch.NoteLife();
  }
}

TEST_CASE_METHOD(Watched, "the calls of another thread hide no hang") {
  watch.SetStage(Stage::kLeaving);
  const DeviceWatch::Call call("step", watch);
  CHECK(Pass(absl::Minutes(3)) == Verdict::kFine);
  std::thread([this] { const DeviceWatch::Call query("query", watch); }).join();
  CHECK(Pass(absl::Minutes(3)) == Verdict::kHungOnLeaving);
}

}  // namespace
}  // namespace diloco
