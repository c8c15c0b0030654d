// `diloco-worker train-tokenizer`: a SentencePiece BPE model from text. Called
// by worker/main.cc and by tests.
#ifndef WORKER_TOOLS_TRAIN_TOKENIZER_H_
#define WORKER_TOOLS_TRAIN_TOKENIZER_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "common/io/file_system.h"
#include "common/text/text_options.h"
#include "worker/tools/tool.h"

namespace diloco {

struct TrainTokenizerOptions : TextOptions {
  std::string in;  // As FindTextInputs takes it.
  std::string out;
  uint64_t vocab = 2048;
  // A space in front of every text, as Llama 2 has it. Without, decoding gives
  // back the encoded text byte for byte whatever it begins with.
  bool dummy_prefix = false;
  bool skip_bad = false;  // Malformed records are left out.
  // A longer text is sampled. SentencePiece needs about eight times this much
  // memory.
  uint64_t sample_bytes = 100'000'000;
};

// Identity normaliser, spaces kept, newline a piece of its own, bytes as
// fallback for characters that the text does not have. Deterministic.
absl::Status TrainTokenizer(FileSystem* fs,
                            const TrainTokenizerOptions& options);

struct TrainTokenizerArguments {
  TrainTokenizerOptions options;
  bool json_lines = false;
};

// Returns the process's exit code.
int RunTrainTokenizer(const TrainTokenizerArguments& a,
                      const GivenFlags& flags);

}  // namespace diloco

#endif  // WORKER_TOOLS_TRAIN_TOKENIZER_H_
