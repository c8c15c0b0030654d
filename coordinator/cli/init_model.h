// Resolves the flags of `config init` that name the model and its tokenizer.
#ifndef COORDINATOR_CLI_INIT_MODEL_H_
#define COORDINATOR_CLI_INIT_MODEL_H_

#include <cstdint>
#include <memory>
#include <string>

#include "common/tokenizer/tokenizer.h"
#include "coordinator/cli/command.h"

namespace diloco {

struct InitModel {
  // The run file's section `model` for a new model, or "" for saved weights.
  std::string shape;
  // The file that has been written for the trainer `transformers`, if any.
  std::string initial_file;
  bool pretrained = false;
  uint64_t seed = 1;           // The value for run.seed.
  std::string tokenizer_name;  // The value for data.tokenizer; "" if unset.
  std::unique_ptr<Tokenizer> tokenizer;  // Null for a Python loop.
  uint64_t positions = 512;
  bool on_hub = false;  // The weights have yet to be downloaded.
  bool python = false;  // The model is the initial file of a Python loop.
};

// For the trainer `transformers`, this writes the initial weights beside
// `run_file`.
absl::StatusOr<InitModel> ReadInitModel(FileSystem* fs, const Invocation& flags,
                                        const std::string& run_file,
                                        uint64_t seed);

}  // namespace diloco

#endif  // COORDINATOR_CLI_INIT_MODEL_H_
