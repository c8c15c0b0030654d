// Has the Python package write the file that a run of the trainer
// `transformers` starts from. Only that library knows a model's tensors.
#ifndef COORDINATOR_CLI_INITIAL_FILE_H_
#define COORDINATOR_CLI_INITIAL_FILE_H_

#include <cstdint>
#include <string>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"
#include "common/model/model_config.h"

namespace diloco {

struct InitialFileRequest {
  std::string source;  // A model's directory or a config.json.
  std::string path;
  bool from_scratch = false;
  bool trust_remote_code = false;
  // Whether the run has the model's `own` tokenizer, an `other` one or `none`.
  std::string tokenizer;
  int64_t tokenizer_size = 0;
  uint64_t seed = 1;  // It seeds a new model's weights.
};

// Returns DIR/run.initial.safetensors for DIR/run.yaml.
std::string InitialFileOf(const std::string& run_file);

// Returns the model that the new file describes, without its tensors. The
// weights of a model on the hub are downloaded once its configuration has
// passed. The Python is $DILOCO_PYTHON, which the wheel sets, or else python3.
absl::StatusOr<ModelConfig> WriteInitialFile(FileSystem* fs,
                                             const InitialFileRequest& request);

}  // namespace diloco

#endif  // COORDINATOR_CLI_INITIAL_FILE_H_
