// Runs the self-test on a device and times training steps and a sync, for
// `diloco-worker doctor`. This header does not include LibTorch.
#ifndef WORKER_TRAIN_DIAGNOSIS_H_
#define WORKER_TRAIN_DIAGNOSIS_H_

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "common/config/run_settings.h"
#include "worker/sync/trainer.h"
#include "worker/train/device.h"
#include "worker/train/rank_replica.h"

namespace diloco {

struct Diagnosis {
  std::vector<std::pair<std::string, absl::Status>> checks;
  int64_t parameters = 0;
  int64_t batch_tokens = 0;
  double tokens_per_second = 0;
  double mfu = 0;
  uint64_t memory_bytes = 0;
  double sync_seconds = 0;  // TimeTrialSync measures this.
};

// Returns INTERNAL when the steps fail, or do not lower the loss.
absl::StatusOr<Diagnosis> Diagnose(
    const Device& device, Precision precision, int threads,
    const InnerOptimizer& optimizer = kDefaultOptimizer);

// TrialSettings and TimeTrial do the timing of Diagnose for any trainer that
// has the trial's settings.
RunSettings TrialSettings(const Device& device, Precision precision, int ranks,
                          const InnerOptimizer& optimizer = kDefaultOptimizer);
absl::StatusOr<Diagnosis> TimeTrial(const RunSettings& trial, Trainer& trainer);

// Returns the bus bandwidth of an all-reduce, as nccl-tests define it: the
// bytes a second that each rank sends. All ranks of the island call it
// together.
absl::StatusOr<double> MeasureAllReduce(const Device& device,
                                        const RankOptions& rank);

std::string TorchVersion();

}  // namespace diloco

#endif  // WORKER_TRAIN_DIAGNOSIS_H_
