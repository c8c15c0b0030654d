// Describes the tokenizer of a byte model to transformers. Our own programs
// recognise the file and read bytes, so shards of bytes still fit the export.
#ifndef COMMON_MODEL_BYTE_TOKENIZER_H_
#define COMMON_MODEL_BYTE_TOKENIZER_H_

#include <cstdint>
#include <string>

#include "common/io/file_system.h"

namespace diloco {

inline constexpr int64_t kByteVocab = 256;

// Returns a tokenizer.json in which each byte's id is its value.
std::string ByteTokenizerJson();
// Returns whether `dir` has exactly that file.
bool HasByteTokenizer(FileSystem* fs, const std::string& dir);

}  // namespace diloco

#endif  // COMMON_MODEL_BYTE_TOKENIZER_H_
