// `diloco-worker train-local`: the worker's trainer without a coordinator, as
// baseline and for timing. Called by worker/main.cc and by tests.
#ifndef WORKER_TOOLS_TRAIN_LOCAL_H_
#define WORKER_TOOLS_TRAIN_LOCAL_H_

#include <cstdint>
#include <string>

#include "common/model/inner_optimizers.h"
#include "worker/tools/island_flags.h"
#include "worker/tools/local_run.h"
#include "worker/tools/tool.h"

namespace diloco {

struct TrainLocalArguments {
  std::string model = "tiny";
  uint64_t layers = 0, hidden = 0, heads = 0, kv_heads = 0, ffn = 0;
  uint64_t vocab = 2048;
  bool tied = true;
  bool qk_norm = false;
  bool attention_bias = false;
  double z_loss = 0;
  std::string data;
  std::string split;
  std::string dtype = "uint16";
  std::string optimizer = kDefaultOptimizer.name;
  std::string schedule = "wsd";
  std::string precision = "fp32";
  std::string recompute = "none";
  std::string tokenizer;
  uint64_t seq_len = 128;
  uint64_t threads = 1;
  uint64_t micro_batch = 0;
  uint64_t log_every = 10;
  bool json = false;
  LocalRunOptions run;
  IslandFlags island;
};

// Returns the values that --optimizer takes, separated by commas.
std::string OptimizerNames();

// Returns the process's exit code.
int RunTrainLocal(TrainLocalArguments a, const GivenFlags& flags);

}  // namespace diloco

#endif  // WORKER_TOOLS_TRAIN_LOCAL_H_
