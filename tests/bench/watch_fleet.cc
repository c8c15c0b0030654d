// The workers of watch_bench.py. They speak the real protocol and send a
// heartbeat every 2 seconds, but do not train. Each line on stdin makes them
// complete one round, whose duration in seconds is then printed.
//
//   bench_watch_fleet HOST:PORT WORKERS UPDATE_FILE
#include <cstdio>
#include <memory>
#include <thread>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/time/clock.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/tensor/layout.h"
#include "tests/bench/fake_run.h"
#include "worker/transport/grpc_port.h"

namespace diloco {
namespace {

using Fleet = std::vector<std::unique_ptr<CoordinatorPort>>;

// Sets every figure, so that every series is exported.
void SendHeartbeats(const Fleet& fleet) {
  const absl::StatusOr<RunView> view = fleet[0]->Watch(0, absl::ZeroDuration());
  if (!view.ok()) return;
  const double seconds = absl::ToDoubleSeconds(Clock::Real()->Now());
  ProgressReport beat;
  beat.version = view->fragments[0].version;
  beat.digest = view->fragments[0].digest;
  beat.state = "training";
  beat.loss = beat.grad_norm = beat.lr = beat.step_seconds = beat.mfu = 1.0 / 3;
  beat.encode_seconds = beat.apply_seconds = 1.0 / 3;
  beat.device_memory_bytes = beat.device_memory_total_bytes = 80'000'000'000;
  beat.train_seconds = 0.8 * seconds;
  beat.transfer_seconds = beat.wait_seconds = 0.1 * seconds;
  for (const auto& port : fleet) port->Report(beat).IgnoreError();
}

absl::StatusOr<LeaseView> NextLease(CoordinatorPort& port) {
  RunView view;
  while (view.leases.empty() || view.leases[0].delivered) {
    ASSIGN_OR_RETURN(view, port.Watch(view.revision, absl::Seconds(1)));
    if (view.leases.empty() && view.fragments[0].open_round != 0) {
      return absl::InternalError("a round opened without one of the workers");
    }
  }
  return view.leases[0];
}

absl::Status CompleteRound(const Fleet& fleet, const FakeUpdate& update) {
  const CancelFlag never{false};
  for (const auto& port : fleet) {
    ASSIGN_OR_RETURN(const LeaseView lease, NextLease(*port));
    UpdateOffer offer;
    offer.round = lease.round;
    offer.base_version = lease.base_version;
    offer.base_digest = lease.base_digest;
    offer.bytes = update.bytes;
    offer.digest = update.digest;
    offer.codec = update.codec;
    offer.tokens = offer.steps = lease.steps;
    offer.loss = 3;
    ASSIGN_OR_RETURN(const UploadOutcome outcome,
                     port->Upload(offer, *update.file, never));
    if (outcome.kind != UploadOutcome::Kind::kAccepted) {
      return absl::InternalError(outcome.reason);
    }
  }
  return NextLease(*fleet[0]).status();
}

absl::Status RunFleet(const char* address, int workers, const char* path) {
  Fleet fleet;
  JoinReply joined;
  for (int i = 0; i < workers; ++i) {
    ASSIGN_OR_RETURN(fleet.emplace_back(), MakeGrpcPort(address));
    JoinCall join;
    join.worker = absl::StrCat("worker-", i);
    join.attempt = RandomBytes(16);
    join.data_tokens = 1'000'000;
    join.max_token = 1;
    ASSIGN_OR_RETURN(joined, fleet.back()->Join(join));
  }
  ASSIGN_OR_RETURN(const Layout layout,
                   BuildLayout(ModelTensors(joined.settings.model), 1));
  ASSIGN_OR_RETURN(const FakeUpdate update,
                   MakeFakeUpdate(path, layout.elements));
  const std::jthread heartbeats([&](const std::stop_token& stop) {
    for (; !stop.stop_requested(); absl::SleepFor(absl::Seconds(2))) {
      SendHeartbeats(fleet);
    }
  });
  while (std::getchar() == '\n') {
    const Instant begin = Clock::Real()->Now();
    RETURN_IF_ERROR(CompleteRound(fleet, update));
    std::printf("%f\n", absl::ToDoubleSeconds(Clock::Real()->Now() - begin));
    std::fflush(stdout);
  }
  return absl::OkStatus();
}

}  // namespace
}  // namespace diloco

int main(int argc, char** argv) {
  int workers = 0;
  if (argc != 4 || !absl::SimpleAtoi(argv[2], &workers) || workers < 1) {
    std::fputs("usage: bench_watch_fleet HOST:PORT WORKERS UPDATE_FILE\n",
               stderr);
    return 2;
  }
  diloco::SetLogLevel(diloco::LogLevel::kWarning);
  const absl::Status status = diloco::RunFleet(argv[1], workers, argv[3]);
  if (!status.ok()) std::fprintf(stderr, "%s\n", status.ToString().c_str());
  return status.ok() ? 0 : 1;
}
