#include "coordinator/runtime/stuck_findings.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"
#include "coordinator/core/stuck_workers.h"

namespace diloco {
namespace {

// Heartbeats and views alone stay below this within kLongestStandstill.
constexpr uint64_t kTransferBytes = 1 << 20;
constexpr absl::Duration kLongFirstStep = absl::Minutes(2);

bool Transfers(const std::string& state) {
  return state == "uploading" || state == "downloading";
}

HealthFinding Finding(const WorkerReport& worker, const std::string& what) {
  const std::string& state = worker.progress.state;
  return {HealthFinding::kStuckWorker, worker.name,
          absl::StrCat("worker ", worker.name,
                       " is stuck: its heartbeats arrive, but ", what,
                       ". Check its log and its devices, and run diloco-worker "
                       "doctor there, since its path may drop large packets. ",
                       "Its state is ", Printable(state))};
}

}  // namespace

void StuckFindings::Observe(const std::vector<WorkerReport>& workers,
                            const Soft& soft, Instant now) {
  // This clock stops while the coordinator holds the workers up (StandStill).
  now -= soft.started_at;
  std::map<std::string, Mark> before = std::exchange(marks_, {});
  findings_.clear();
  for (const WorkerReport& worker : workers) {
    if (worker.membership != "active" && worker.membership != "suspect")
      continue;
    const ProgressReport& progress = worker.progress;
    // The steps that a joining worker times count only in window_step.
    Mark mark = {now, progress.state,
                 progress.inner_steps + progress.window_step, progress.version,
                 progress.bytes_sent + progress.bytes_received};
    const auto old = before.find(worker.name);
    if (old != before.end() && old->second.state == mark.state &&
        old->second.steps == mark.steps &&
        old->second.version == mark.version &&
        mark.bytes - old->second.bytes < kTransferBytes) {
      mark = std::move(old->second);
    }
    const absl::Duration still = now - mark.at;
    const bool busy = Transfers(mark.state) || mark.state == "training" ||
                      mark.state == "applied";
    marks_.emplace(worker.name, std::move(mark));
    if (!progress.gpu_trouble.empty()) {
      findings_.push_back(
          {HealthFinding::kUnusedGpu, worker.name,
           absl::StrCat("worker ", worker.name, " trains on its CPU, because ",
                        progress.gpu_trouble,
                        ". If that is intended, set device: cpu")});
    }
    if (const double layers = progress.Metric(kCollapsedLayersMetric);
        layers > 0) {
      findings_.push_back(
          {HealthFinding::kCollapsedExperts, worker.name,
           absl::StrCat("at worker ", worker.name,
                        ", most experts get almost no tokens in ", layers,
                        " of the model's layers. Check that its text is "
                        "varied, or lower train.optimizer.lr")});
    }
    if (progress.state == "probing" && still >= kLongFirstStep) {
      findings_.push_back(
          {HealthFinding::kLaggingWorker, worker.name,
           absl::StrCat(
               "worker ", worker.name, " has spent ",
               absl::ToInt64Minutes(still),
               " minutes on one of its first steps or its probe. On a CPU, "
               "this run may need GPUs, and the worker's log estimates the "
               "time of a step. On a GPU, check nvidia-smi")});
    }
    if (!progress.checkpoint_trouble.empty()) {
      findings_.push_back(
          {HealthFinding::kCheckpoint, worker.name,
           absl::StrCat("worker ", worker.name, " cannot write checkpoints (",
                        progress.checkpoint_trouble,
                        "). Check the space and the permissions of its scratch "
                        "directory")});
    }
    if (!progress.store_trouble.empty()) {
      findings_.push_back(
          {HealthFinding::kStore, worker.name,
           absl::StrCat("worker ", worker.name, " cannot use the store: its ",
                        progress.store_trouble)});
    } else if (IsStuck(soft, worker.name)) {
      findings_.push_back(
          Finding(worker,
                  "its updates do not, so rounds that have enough others no "
                  "longer wait for it"));
    } else if (busy && still >= kLongestStandstill +
                                    absl::Seconds(10 * progress.step_seconds)) {
      findings_.push_back(Finding(
          worker, absl::StrCat("it has made no step and moved no data for ",
                               absl::ToInt64Minutes(still), " minutes")));
    }
  }
}

}  // namespace diloco
