// Finds the files that an export needs in order to have the same tokenizer,
// chat templates and stop tokens as its source model.
#ifndef COMMON_MODEL_TOKENIZER_FILES_H_
#define COMMON_MODEL_TOKENIZER_FILES_H_

#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/io/file_system.h"

namespace diloco {

// The files of a model directory that make up its tokenizer.
inline constexpr const char* kTokenizerFileNames[] = {"tokenizer.model",
                                                      "tokenizer.json",
                                                      "tokenizer_config.json",
                                                      "special_tokens_map.json",
                                                      "added_tokens.json",
                                                      "vocab.json",
                                                      "merges.txt",
                                                      "chat_template.jinja"};

// The subdirectory with a NAME.jinja for each chat template but the default.
inline constexpr char kChatTemplateDir[] = "additional_chat_templates";

// Returns the name that a file has where subdirectories are not possible: on
// the wire and among a run's saved inputs. A named chat template gets its
// directory as a prefix, which HfTokenizerName turns back into a directory.
std::string FlatFileName(const std::string& path);

// Returns the paths of the named chat templates of `dir`, whether they are in
// the subdirectory or have flat names.
std::vector<std::string> NamedChatTemplates(FileSystem* fs,
                                            const std::string& dir);

// A tokenizer's companions: the files beside it that define its added tokens
// and chat template.
inline constexpr const char* kTokenizerCompanions[] = {
    "tokenizer_config.json", "special_tokens_map.json", "added_tokens.json",
    "chat_template.jinja"};

// Returns whether `path` exists or is a dangling link. A dangling link must not
// be mistaken for a file that the tokenizer does not have.
bool IsListed(FileSystem* fs, const std::string& path);

// Returns the content of one file of a tokenizer. If it is a dangling link or a
// Git LFS pointer, the error says so.
absl::StatusOr<std::string> ReadTokenizerFile(FileSystem* fs,
                                              const std::string& path);

// Returns whether `content` is a JSON tokenizer rather than a SentencePiece
// model.
bool IsJsonTokenizer(absl::string_view content);

// Returns the name under which tools look for this file: tokenizer.json or
// tokenizer.model for a tokenizer of any name, otherwise HfTokenizerName(path).
std::string StandardTokenizerName(const std::string& path,
                                  absl::string_view content);

// Returns whether the files beside the tokenizer at `path` belong to it. A
// SentencePiece model has companions only under its standard name.
bool HasCompanions(const std::string& path, absl::string_view content);

// Fails if one of `files` is a dangling link, or if they are companions without
// their tokenizer.
absl::Status CheckTokenizerFiles(FileSystem* fs,
                                 const std::vector<std::string>& files);

// Returns `files`, followed by the companions of the tokenizer among them.
// If the tokenizer is that of the model in `model_dir`, which may be empty, the
// model's other tokenizer and generation files follow too.
std::vector<std::string> CompleteTokenizerFiles(FileSystem* fs,
                                                std::vector<std::string> files,
                                                const std::string& model_dir);

}  // namespace diloco

#endif  // COMMON_MODEL_TOKENIZER_FILES_H_
