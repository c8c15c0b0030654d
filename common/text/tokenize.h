// Turns text, or lists of ids, into shards of token ids and a dataset.json.
#ifndef COMMON_TEXT_TOKENIZE_H_
#define COMMON_TEXT_TOKENIZE_H_

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/data/dataset_manifest.h"
#include "common/data/token_file.h"
#include "common/io/file_system.h"
#include "common/text/document_encoder.h"
#include "common/tokenizer/tokenizer.h"

namespace diloco {

// In OUT while the work is not done: where to go on after it was interrupted.
inline constexpr char kUnfinishedName[] = "unfinished.json";

struct TokenizeOptions : EncodeOptions {
  std::vector<std::string> in;  // Files, in this order; or "-".
  std::string out;              // Directory; made when missing.
  uint64_t valid_every = 0;     // Every n-th document is validation; 0: none.
  // Once valid.bin has so many tokens, all documents are for training.
  uint64_t valid_tokens = 0;  // 0 is no limit.
  uint64_t parts = 1;         // Training documents go to the parts in turn.
  // The document that reaches so many tokens is the last; 0 is no limit.
  uint64_t max_tokens = 0;

  // The same shards with any values of these.
  uint64_t threads = 1;
  uint64_t chunk_bytes = 1 << 20;  // Of text, that a thread takes at once.
  // How often the work is saved at most, which also takes a twentieth of the
  // time at most. 0: after each chunk.
  absl::Duration save_every = absl::Seconds(1);

  struct Progress {
    std::string file;
    uint64_t read = 0;  // Bytes of all files, as they are.
    uint64_t all = 0;   // That they have; 0: unknown.
    uint64_t documents = 0;
    uint64_t text_bytes = 0;
    uint64_t tokens = 0;
    uint64_t skipped = 0;  // Records that were left out.
  };
  // Called now and then, one call at a time, from any thread.
  std::function<void(const Progress&)> on_progress = [](const Progress&) {};
};

// Writes OUT/train-0.bin ... train-(parts-1).bin, valid.bin (with valid_every)
// and dataset.json. Each document is followed by the separator, or by a newline
// when there is none. dataset.json appears last, and an old one goes first:
// shards without it are of a run that did not end.
//
// Who was interrupted and calls again goes on behind the last chunk that was
// saved, with the same bytes in the end. ALREADY_EXISTS when OUT holds the
// unfinished work of other files or options. Standard input cannot go on.
// INVALID_ARGUMENT also when the tokenizer does not fit `dtype`.
absl::StatusOr<DatasetManifest> Tokenize(FileSystem* fs,
                                         const Tokenizer& tokenizer,
                                         const TokenizeOptions& options);

}  // namespace diloco

#endif  // COMMON_TEXT_TOKENIZE_H_
