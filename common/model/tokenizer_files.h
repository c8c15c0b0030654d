// Which files an export needs so that it tokenizes, chats and stops like its
// source.
#ifndef COMMON_MODEL_TOKENIZER_FILES_H_
#define COMMON_MODEL_TOKENIZER_FILES_H_

#include <string>
#include <vector>

#include "common/io/file_system.h"

namespace diloco {

// The files next to a tokenizer.json that define its special tokens and chat
// template.
inline constexpr const char* kTokenizerCompanions[] = {
    "tokenizer_config.json", "special_tokens_map.json", "chat_template.jinja"};

// Returns `files`, followed by the companions of a tokenizer.json among them.
// If the tokenizer is that of the model in `model_dir`, which may be empty, the
// model's other tokenizer and generation files follow too.
std::vector<std::string> CompleteTokenizerFiles(FileSystem* fs,
                                                std::vector<std::string> files,
                                                const std::string& model_dir);

}  // namespace diloco

#endif  // COMMON_MODEL_TOKENIZER_FILES_H_
