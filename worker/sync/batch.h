// What goes into a training step, and what comes out of it.
#ifndef WORKER_SYNC_BATCH_H_
#define WORKER_SYNC_BATCH_H_

#include <cstdint>
#include <optional>
#include <vector>

namespace diloco {

// `windows` rows of `ids_per_window` token ids; each row gives
// ids_per_window - 1 predictions.
struct Batch {
  std::vector<int32_t> ids;
  int64_t windows = 0;
  int64_t ids_per_window = 0;
  // One flag per prediction, row after row: 0 leaves it out of loss and
  // gradient. Empty: all count.
  std::vector<uint8_t> counted;
  // Id that ends a document; -1: none does. With it a window is what its
  // documents, each cut off at the window's ends, would be alone: attention
  // does not reach from one into another, positions begin anew in each, and the
  // first id of one is not predicted from the last of the one before it.
  int64_t document_end = -1;
  // One flag per id: 1 for one that ends a document besides. Empty: none does.
  // Without document_end they have no meaning.
  std::vector<uint8_t> ends;
  // For a replica with its own schedule and data: the share of the run that is
  // done after this step, and the tokens that this worker has drawn before it.
  double progress = 0;
  uint64_t position = 0;
};

struct StepResult {
  double loss = 0;       // Mean cross-entropy, nats per token, before the step.
  double z_loss = 0;     // Mean of the z-loss term; not part of `loss`.
  double grad_norm = 0;  // Before clipping.
  bool skipped = false;  // Non-finite: parameters and moments are untouched.
  uint64_t tokens = 0;   // Predictions that counted.
  // How long the step would take at the device's peak rate. MFU is this divided
  // by the time that it took. This and the following are 0 where unknown.
  double seconds_at_peak = 0;
  uint64_t memory_bytes = 0;  // The peak on the device so far.
  uint64_t memory_total_bytes = 0;
  // For a mixture of experts: the recent load of the busiest expert, as a
  // multiple of an even share, and the layers in which most experts are idle.
  double expert_load = 0;
  int collapsed_layers = 0;
  // What a replica with its own schedule and data used instead of the given
  // rate and number of windows.
  std::optional<double> own_lr = std::nullopt;
  std::optional<int64_t> own_windows = std::nullopt;
};

struct LossSum {
  double loss_sum = 0;  // Nats.
  uint64_t tokens = 0;
};

}  // namespace diloco

#endif  // WORKER_SYNC_BATCH_H_
