// Carries a run's tokenizer from the coordinator to its workers. Both sides
// open it from the same files in memory, so that they encode alike.
#ifndef COMMON_CORPUS_RUN_TOKENIZER_H_
#define COMMON_CORPUS_RUN_TOKENIZER_H_

#include <map>
#include <memory>
#include <string>
#include <vector>

#include "common/config/text_spec.h"
#include "common/text/document_encoder.h"

namespace diloco {

// Maps the standard names of a tokenizer and its companions to their content.
// Without any, each byte is a token.
using TokenizerFiles = std::map<std::string, std::string>;

// Returns the names that TokenizerFiles may have.
std::vector<std::string> TokenizerFileNames();
// Reads those of `paths` that encoding needs.
absl::StatusOr<TokenizerFiles> ReadTokenizerFiles(
    FileSystem* fs, const std::vector<std::string>& paths);
uint64_t FingerprintOf(const TokenizerFiles& files);
absl::StatusOr<std::shared_ptr<const Tokenizer>> OpenTokenizerFiles(
    const TokenizerFiles& files, bool special_tokens);

TextOptions TextOptionsOf(const TextSpec& spec);
// Fills `options` from `spec`. The caller has set `token_ids` and `on_note`.
absl::Status ApplyTextSpec(const TextSpec& spec, const TokenizerFiles& files,
                           const Tokenizer& tokenizer, EncodeOptions& options);

}  // namespace diloco

#endif  // COMMON_CORPUS_RUN_TOKENIZER_H_
