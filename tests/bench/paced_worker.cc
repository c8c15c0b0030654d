// The worker of utilisation_bench.py: the real daemon and trainer, with each
// step padded to a fixed time, as if the host were waiting for a GPU.
//
//   bench_paced_worker WORKER_FILE STEP_TIME
//
// Prints "step_at SECONDS" as each step begins. Of a batch too large for a CPU,
// the worker reads everything and trains on the first sequence.
#include <cstdio>
#include <memory>
#include <utility>

#include "absl/time/clock.h"
#include "common/base/clock.h"
#include "common/base/status_macros.h"
#include "worker/daemon.h"
#include "worker/site_data.h"
#include "worker/train/torch_trainer.h"

namespace diloco {
namespace {

constexpr size_t kMostTrainedIds = 100'000;

Batch FirstSequence(const Batch& batch) {
  Batch first;
  first.windows = 1;
  first.ids_per_window = batch.ids_per_window;
  first.ids.assign(batch.ids.begin(), batch.ids.begin() + batch.ids_per_window);
  return first;
}

class PacedTrainer final : public Trainer {
 public:
  PacedTrainer(const Layout& layout, std::unique_ptr<Replica> model,
               absl::Duration step_time)
      : Trainer(layout, std::move(model)), step_time_(step_time) {}

  absl::StatusOr<StepResult> Step(const Batch& batch, double lr) override {
    const Instant begin = Clock::Real()->Now();
    std::fprintf(stderr, "step_at %.6f\n", absl::ToDoubleSeconds(begin));
    absl::StatusOr<StepResult> result = Trainer::Step(
        batch.ids.size() > kMostTrainedIds ? FirstSequence(batch) : batch, lr);
    absl::SleepFor(begin + step_time_ - Clock::Real()->Now());
    return result;
  }

 private:
  const absl::Duration step_time_;
};

absl::Status Run(const char* worker_file, absl::Duration step_time) {
  HandleWorkerSignals();
  FileSystem* const fs = FileSystem::Posix();
  ASSIGN_OR_RETURN(LoadedWorker loaded, LoadWorkerConfig(fs, worker_file));
  WorkerConfig& config = loaded.config;
  AgentOptions options;
  options.make_trainer =
      [&](const RunSettings& settings,
          const Layout& layout) -> absl::StatusOr<std::unique_ptr<Trainer>> {
    ASSIGN_OR_RETURN(std::unique_ptr<Replica> model,
                     MakeTorchReplica(settings.model, layout, settings.train,
                                      {.threads = 1}));
    return std::make_unique<PacedTrainer>(layout, std::move(model), step_time);
  };
  CoordinatorPort* port = nullptr;
  options.open_data = [&] { return OpenSiteData(config, port); };
  return RunDaemon(config, std::move(options), &port).status();
}

}  // namespace
}  // namespace diloco

int main(int argc, char** argv) {
  absl::Duration step_time;
  if (argc != 3 || !absl::ParseDuration(argv[2], &step_time)) {
    std::fputs("usage: bench_paced_worker WORKER_FILE STEP_TIME\n", stderr);
    return 2;
  }
  const absl::Status status = diloco::Run(argv[1], step_time);
  if (!status.ok()) std::fprintf(stderr, "%s\n", status.ToString().c_str());
  return status.ok() ? 0 : 1;
}
