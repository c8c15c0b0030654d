// Makes an export's files describe the model that a run has trained, which may
// differ from the model whose shape or tokenizer the run borrowed.
#ifndef COMMON_MODEL_TRAINED_AS_H_
#define COMMON_MODEL_TRAINED_AS_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "common/model/model_config.h"

namespace diloco {

// What a run knows of how the built-in trainer saw its text.
struct TrainedAs {
  // The context of a model that began with random weights. It is 0 for a
  // fine-tune, which keeps its base model's context and special tokens.
  int64_t new_model_context = 0;
  // The tokens that ended documents. "" stands for the tokenizer's own.
  std::vector<std::string> separators = {};
  std::vector<int32_t> separator_ids = {};  // More such tokens, by their ids.
  // Whether documents began with the tokenizer's start token: "true", "false",
  // "auto" where the tokenizer adds one, or "" if the run does not know.
  std::string bos = "";
};

// Corrects `config`, and the tokenizer's and generation `files` by their names.
// A file that needs no correction keeps its bytes. Without a tokenizer.json
// that this release can read, only the context changes.
void DescribeAsTrained(const TrainedAs& trained, ModelConfig& config,
                       std::map<std::string, std::string>& files);

}  // namespace diloco

#endif  // COMMON_MODEL_TRAINED_AS_H_
