// Ten rounds of many light workers against the real coordinator, each with its
// own gRPC connections. Every update must count, with under 20 KB of control
// traffic for each worker and round. That includes their heartbeats.
//
//   bench_swarm [WORKERS]
#include <atomic>
#include <cstdlib>
#include <filesystem>
#include <thread>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/time/clock.h"
#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/base/mutex.h"
#include "common/base/process.h"
#include "common/base/status_macros.h"
#include "common/tensor/layout.h"
#include "tests/bench/daemon.h"
#include "tests/bench/fake_run.h"

namespace diloco {
namespace {

constexpr int kRounds = 10;
constexpr double kControlLimit = 20'000;

// Returns its traffic.
absl::StatusOr<uint64_t> Work(const std::string& name, int port,
                              const FakeUpdate& update, const std::string& dir,
                              const CancelFlag& cancel) {
  ASSIGN_OR_RETURN(FakeWorker worker,
                   FakeWorker::Join(name, port, &update, &cancel));
  worker.watch_wait = absl::Seconds(20);
  Mutex mu;
  ProgressReport held;
  const std::jthread heartbeats([&](const std::stop_token& stop) {
    for (; !stop.stop_requested(); absl::SleepFor(absl::Seconds(2))) {
      MutexLock lock(&mu);
      worker.Beat(held).IgnoreError();
    }
  });
  for (uint64_t round = 1; round <= kRounds; ++round) {
    ASSIGN_OR_RETURN(const LeaseView lease, worker.WaitForLease());
    if (lease.round != round) return absl::InternalError("missed a round");
    {
      MutexLock lock(&mu);
      held.version = lease.base_version;
      held.digest = lease.base_digest;
    }
    RETURN_IF_ERROR(worker.Upload(lease));
    RETURN_IF_ERROR(worker.WaitForVersionAfter(lease.base_version));
    RETURN_IF_ERROR(worker.Fetch(lease.base_version, JoinPath(dir, name)));
  }
  return worker.wire_bytes();
}

absl::Status Bench(int workers, const std::string& dir) {
  ModelConfig model = FakeModel(0);
  model.layers = 1;
  model.hidden = model.ffn = 16;
  model.head_dim = model.hidden / model.heads;
  ASSIGN_OR_RETURN(const Layout layout, BuildLayout(ModelTensors(model), 1));
  ASSIGN_OR_RETURN(const FakeUpdate update,
                   MakeFakeUpdate(JoinPath(dir, "update"), layout.elements));
  const std::string config = JoinPath(dir, "run.yaml");
  RETURN_IF_ERROR(WriteFileAtomic(FileSystem::Posix(), config,
                                  FakeRunFile(model, workers, 8)));
  Daemon daemon(config, JoinPath(dir, "log"));
  ASSIGN_OR_RETURN(const int port, daemon.WaitForPort());
  const Instant begin = Clock::Real()->Now();
  CancelFlag failed{false};
  std::atomic<uint64_t> bytes = 0;
  std::vector<std::jthread> threads(workers);
  for (int i = 0; i < workers; ++i) {
    threads[i] = std::jthread([&, i] {
      const auto moved =
          Work(absl::StrCat("worker-", i), port, update, dir, failed);
      bytes += moved.value_or(0);
      if (!moved.ok() && !failed.exchange(true)) {
        absl::PrintF("%s\n", moved.status().ToString());
      }
    });
  }
  threads.clear();
  if (failed) return absl::InternalError("a worker failed");
  // Control traffic excludes the values: fp16 up and fp32 down.
  const double control =
      static_cast<double>(bytes) / workers / kRounds - 6.0 * layout.elements;
  absl::PrintF(
      "%d workers: %.1f s a round, %.1f KB of control traffic for each worker "
      "and round, coordinator %.0f MB\n",
      workers, absl::ToDoubleSeconds(Clock::Real()->Now() - begin) / kRounds,
      control / 1e3, daemon.AnonymousBytes() / 1e6);
  return control < kControlLimit ? absl::OkStatus()
                                 : absl::InternalError("over the limit");
}

}  // namespace

}  // namespace diloco

int main(int argc, char** argv) {
  int workers = 1000;
  if (argc > 1 && (!absl::SimpleAtoi(argv[1], &workers) || workers < 1))
    return 2;
  diloco::PrepareProcess();
  diloco::SetLogLevel(diloco::LogLevel::kError);
  std::error_code error;
  std::string dir =
      std::filesystem::temp_directory_path(error) / "diloco-swarm-XXXXXX";
  if (mkdtemp(dir.data()) == nullptr) return 1;
  const absl::Status status = diloco::Bench(workers, dir);
  std::filesystem::remove_all(dir, error);
  if (!status.ok()) absl::PrintF("%s\n", status.ToString());
  return status.ok() ? 0 : 1;
}
