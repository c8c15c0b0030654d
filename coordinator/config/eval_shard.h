// The evaluation shard that a run file names, checked against the run.
#ifndef COORDINATOR_CONFIG_EVAL_SHARD_H_
#define COORDINATOR_CONFIG_EVAL_SHARD_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "coordinator/config/config.h"

namespace diloco {

struct EvalShard {
  RunConfig::Eval eval;  // The run's, with what the shard says.
  std::string warning;   // Empty: nothing looks wrong.
  FileRef file = {};     // Workers fetch it by this.
  bool has_header = false;
};

// Of `config` the model, the window's length, the tokenizer and eval.dtype
// count; the dataset.json beside the shard knows better than the last one.
// INVALID_ARGUMENT, with the file: it cannot be handed out, or its ids are not
// the run's.
absl::StatusOr<EvalShard> ReadEvalShard(FileSystem* fs, const std::string& path,
                                        const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_EVAL_SHARD_H_
