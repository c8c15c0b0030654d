// Measures a coordinator's CPU time a round, its peak memory, and its time to
// recover from a kill. The model has the shape of Llama 3.2 1B, and the run the
// default transfers and snapshots, without TLS. Workers do not train.
//
//   bench_vm DIR [HIDDEN [WORKERS]]
//
// DIR must not exist, and takes 40 GB. HIDDEN (2048) shrinks the model. Exits
// with 1 if four cores could not keep up with rounds of a minute.
#include <algorithm>
#include <cstdio>
#include <filesystem>
#include <future>
#include <string>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_format.h"
#include "common/base/clock.h"
#include "common/base/status_macros.h"
#include "common/model/fragments.h"
#include "coordinator/config/config.h"
#include "tests/bench/daemon.h"
#include "tests/bench/fake_run.h"

namespace diloco {
namespace {

// Every fragment gets a snapshot, and a restart replays as much as it ever
// does.
constexpr int kRounds = 11;
constexpr char kRunFile[] = R"(run: {name: bench}
model: {layers: 13, hidden: %d, heads: 32, kv_heads: 8, ffn: %d, vocab: 128256, tied: true}
data: {seq_len: 128}
train: {tokens: 1B, batch_tokens: 1024}
sync: {preset: diloco, transfer: fast, interval: 10, deadline: 1h}
screen: {replay: false}
guard: {health: warn}
security: {tls: off}
join: {wait_for: %d, lease: 1h}
listen: {control: "127.0.0.1:0", metrics: none}
state: {spread: true, image_every: 10}
keep: {last: 2, every: 0}
)";

absl::Status Work(const std::string& dir, int number, int port,
                  const std::vector<FakeUpdate>& parts) {
  const std::string name = absl::StrFormat("worker-%d", number);
  const CancelFlag never{false};
  ASSIGN_OR_RETURN(FakeWorker worker,
                   FakeWorker::Join(name, port, parts.data(), &never));
  for (uint64_t version = 0; version < kRounds; ++version) {
    for (uint32_t f = 0; f < parts.size(); ++f) {
      ASSIGN_OR_RETURN(const LeaseView lease, worker.WaitForLease(f));
      RETURN_IF_ERROR(worker.Upload(lease));
    }
    for (uint32_t f = 0; f < parts.size(); ++f) {
      RETURN_IF_ERROR(worker.WaitForVersionAfter(version, f));
      RETURN_IF_ERROR(worker.Fetch(version, JoinPath(dir, name), f));
    }
  }
  return absl::OkStatus();
}

absl::StatusOr<bool> Bench(const std::string& dir, int hidden, int workers) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string file = JoinPath(dir, "run.yaml"),
                    log = JoinPath(dir, "log");
  RETURN_IF_ERROR(WriteFileAtomic(
      fs, file, absl::StrFormat(kRunFile, hidden, 4 * hidden, workers)));
  ASSIGN_OR_RETURN(const LoadedRun run, LoadRunConfig(fs, file));
  ASSIGN_OR_RETURN(const Layout layout,
                   ModelLayout(run.config.model, run.config.sync.fragments));
  std::vector<FakeUpdate> parts(layout.fragments.size());
  for (uint32_t f = 0; f < parts.size(); ++f) {
    ASSIGN_OR_RETURN(
        parts[f],
        MakeFakeUpdate(absl::StrFormat("%s/part-%d", dir, f),
                       layout.fragments[f].elements, Codec::kInt4, f));
  }
  double cpu = 0;
  {
    Daemon daemon(file, log);
    ASSIGN_OR_RETURN(const int port, daemon.WaitForPort());
    const double before = daemon.CpuSeconds();
    std::vector<std::future<absl::Status>> results(workers);
    for (int i = 0; i < workers; ++i)
      results[i] =
          std::async(std::launch::async, Work, dir, i, port, std::cref(parts));
    int64_t peak = 0;
    for (auto& result : results) {
      while (result.wait_for(std::chrono::milliseconds(50)) !=
             std::future_status::ready)
        peak = std::max(peak, daemon.AnonymousBytes());
      RETURN_IF_ERROR(result.get());
    }
    cpu = (daemon.CpuSeconds() - before) / kRounds;
    absl::PrintF(
        "%d parameters, %d workers: %.2f CPU seconds a round, peak memory %.2f "
        "GB\n",
        layout.parameters, workers, cpu, 1e-9 * static_cast<double>(peak));
    std::fflush(stdout);
  }
  const Instant killed = Clock::Real()->Now();
  Daemon daemon(file, log);
  RETURN_IF_ERROR(daemon.WaitForPort().status());
  absl::PrintF("serves %.0f s after a kill, with %.0f CPU seconds\n",
               absl::ToDoubleSeconds(Clock::Real()->Now() - killed),
               daemon.CpuSeconds());
  return cpu < 4 * 60;
}

}  // namespace
}  // namespace diloco

int main(int argc, char** argv) {
  int hidden = 2048, workers = 2;
  std::error_code error;
  if (argc < 2 || (argc > 2 && !absl::SimpleAtoi(argv[2], &hidden)) ||
      (argc > 3 && !absl::SimpleAtoi(argv[3], &workers)) ||
      !std::filesystem::create_directory(argv[1], error)) {
    std::fputs("usage: bench_vm NEW_DIR [HIDDEN [WORKERS]]\n", stderr);
    return 2;
  }
  const absl::StatusOr<bool> keeps_up = diloco::Bench(argv[1], hidden, workers);
  std::filesystem::remove_all(argv[1], error);
  if (!keeps_up.ok())
    absl::FPrintF(stderr, "%s\n", keeps_up.status().ToString());
  return keeps_up.value_or(false) ? 0 : 1;
}
