// Chooses the tokenizer of a model when the user names none.
#ifndef WORKER_TOOLS_OWN_TOKENIZER_H_
#define WORKER_TOOLS_OWN_TOKENIZER_H_

#include <string>

#include "common/model/byte_tokenizer.h"
#include "common/model/tokenizer_files.h"
#include "common/tokenizer/tokenizer.h"

namespace diloco {

// A run without a tokenizer reads bytes, and so does its export.
inline std::string OwnTokenizer(FileSystem* fs, const std::string& model,
                                int64_t vocab) {
  return vocab == kByteVocab && (HasByteTokenizer(fs, model) ||
                                 !FindTokenizerFile(fs, model).ok())
             ? std::string(kBytesTokenizer)
             : model;
}

}  // namespace diloco

#endif  // WORKER_TOOLS_OWN_TOKENIZER_H_
