// `diloco-worker eval`: the loss of a Hugging Face model directory on a shard
// or a text. Called by worker/main.cc; EvaluateModel by tests.
#ifndef WORKER_TOOLS_EVAL_H_
#define WORKER_TOOLS_EVAL_H_

#include <cstdint>
#include <functional>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "common/data/token_file.h"
#include "common/io/file_system.h"
#include "common/text/document_encoder.h"
#include "worker/tools/text_flags.h"
#include "worker/tools/tool.h"

namespace diloco {

struct EvalOptions : EncodeOptions {
  std::string model;  // Hugging Face directory.
  // One of the two: a shard of token ids, or a UTF-8 text or JSON lines.
  std::string data;
  std::string text;
  std::string tokenizer;  // Of the text; empty: the model's own.
  Framing framing;
  TokenFormat format = TokenFormat::kUint16;  // Of the shard.
  uint64_t seq_len = 0;  // 0: the model's positions, at most 1024.
  uint64_t tokens = 0;   // At most, from the beginning; 0: all.
  int threads = 1;
  std::string device = "auto";
};

struct EvalReport {
  double loss = 0;      // Nats per predicted token.
  uint64_t tokens = 0;  // Predicted: all but the first one.
  // Unset for a shard without a manifest beside it that tells its text.
  std::optional<double> bits_per_byte;
};

// Each token is predicted once, from at most `seq_len` before it: windows of
// seq_len lie one after the other, and what follows the last whole one is a
// shorter window of a text (a shard's is left out, as in training).
// `on_progress` is called with the tokens done and all of them.
// INVALID_ARGUMENT: an id that the model does not have, too little text, a
// seq_len beyond the model's positions.
absl::StatusOr<EvalReport> EvaluateModel(
    FileSystem* fs, const EvalOptions& options,
    const std::function<void(uint64_t done, uint64_t all)>& on_progress);

struct EvalArguments {
  EvalOptions options;
  EncodeFlags encode;
  std::string dtype = "uint16";
  uint64_t threads = 1;
  bool json = false;
};

// Returns the process's exit code.
int RunEval(const EvalArguments& a, const GivenFlags& flags);

}  // namespace diloco

#endif  // WORKER_TOOLS_EVAL_H_
