// Estimates the FLOPs and memory of training a model from its shape. The
// trainer and `dilococtl plan` share these formulas.
#ifndef COMMON_MODEL_TRAINING_COST_H_
#define COMMON_MODEL_TRAINING_COST_H_

#include <cstdint>

#include "common/model/inner_optimizers.h"
#include "common/model/model_config.h"
#include "common/model/sharding.h"

namespace diloco {

// Counts the forward and backward passes, and assumes causal attention.
double TrainingFlopsPerToken(const ModelConfig& model, int64_t seq_len);

// Counts the five Newton-Schulz steps on a matrix, or on each of a stack.
double NewtonSchulzFlops(const TensorDecl& matrix);

// Returns for how many tokens the logits are held in memory at a time.
int64_t LogitRows(const ModelConfig& model, bool gpu);

struct TrainingMode {
  bool gpu = false;
  bool bf16 = false;  // bf16 affects memory only on a GPU.
  bool recompute = false;
  const InnerOptimizer* optimizer = &kDefaultOptimizer;
};

// Returns the bytes of the parameters, gradients and AdamW's moments of a
// layout with `elements` values.
uint64_t TrainingStateBytes(int64_t elements, TrainingMode mode);
// Returns the bytes of that state with the mode's optimiser, on each rank of an
// island after sharding.
uint64_t RankStateBytes(const ModelConfig& model, int64_t elements,
                        TrainingMode mode, int ranks, Sharding sharding);

// Returns the peak activation memory for a micro-batch of `tokens`. For the
// trainer `transformers`, the tokens are one sequence.
uint64_t ActivationBytes(const ModelConfig& model, int64_t tokens,
                         TrainingMode mode);

}  // namespace diloco

#endif  // COMMON_MODEL_TRAINING_COST_H_
