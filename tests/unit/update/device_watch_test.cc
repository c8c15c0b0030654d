#include "worker/sync/device_watch.h"

#include "tests/support/catch.h"

namespace diloco {
namespace {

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
  DeviceWatch::Limits limits = {absl::Minutes(2), absl::Seconds(30)};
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
  watch.SetRunFinished(true);
  CHECK(Take("step", absl::Minutes(1)) == Verdict::kFine);
  CHECK(Pass(absl::Hours(1)) == Verdict::kFine);  // A checkpoint is written.
  CHECK(Take("evaluation", absl::Minutes(4)) == Verdict::kOutlastsRun);
}

}  // namespace
}  // namespace diloco
