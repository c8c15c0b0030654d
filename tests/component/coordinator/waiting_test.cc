#include "absl/strings/match.h"
#include "coordinator/runtime/waiting_watch.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

struct Watched {
  Watched() {
    status.phase = RunPhase::kRunning;
    status.fragments.resize(1);
    for (const char* name : {"fast", "slow"}) {
      WorkerReport& worker = status.workers.emplace_back();
      worker.name = name;
      worker.membership = "active";
      worker.progress.inner_steps = 1;
    }
  }

  // Each round takes 10 s, of which the workers wait so many.
  const std::string& After(int rounds, double fast, double slow) {
    for (int i = 0; i < rounds; ++i) {
      now += absl::Seconds(10);
      ++status.fragments[0].version;
      status.workers[0].progress.wait_seconds += fast;
      status.workers[1].progress.wait_seconds += slow;
      watch.Observe(policy, status, now);
    }
    return watch.finding();
  }

  Policy policy;
  StatusReport status;
  Instant now;
  WaitingWatch watch;
};

TEST_CASE("waiting for slower workers is a finding until it ends") {
  Watched run;
  CHECK(run.After(4, 7, 1).empty());
  CHECK(run.After(1, 7, 1) ==
        "workers wait for slower ones, such as slow, 30% of the time. Run "
        "dilococtl set sync.steps by_speed, so that slower workers take fewer "
        "steps; their data then weighs less");
  run.policy.steps_by_speed = true;
  CHECK(absl::StrContains(run.After(4, 4.5, 1), "sync.quorum 1"));
  CHECK(run.After(4, 1, 1).empty());
  CHECK(run.After(4, 4.5, 1).empty());
}

TEST_CASE("waiting for the coordinator or an absent worker is no finding") {
  Watched run;
  CHECK(run.After(9, 6, 6).empty());
  run.status.workers[1].membership = "suspect";
  CHECK(run.After(9, 9, 0).empty());
}

TEST_CASE("a straggler that no round waits for is not blamed for waiting") {
  Watched run;
  WorkerReport straggler = run.status.workers[1];
  straggler.name = "straggler";
  run.status.workers.push_back(straggler);
  run.status.fragments[0].delivered = 1;
  run.status.fragments[0].awaited = {{"slow", 10}};
  CHECK(absl::StrContains(run.After(5, 9, 0.5), "such as slow,"));
  CHECK(run.After(4, 6, 6).empty());
}

}  // namespace
}  // namespace diloco
