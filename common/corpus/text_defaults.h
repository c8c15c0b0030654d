// Decides how a text is read where its entry does not say, for a run's text,
// a site's private text, `tokenize` and `eval` alike.
#ifndef COMMON_CORPUS_TEXT_DEFAULTS_H_
#define COMMON_CORPUS_TEXT_DEFAULTS_H_

#include <memory>
#include <string>
#include <vector>

#include "common/config/text_spec.h"
#include "common/text/document_encoder.h"

namespace diloco {

// These tokens end a document, where the tokenizer's own end token may end a
// turn.
inline constexpr const char* kDocumentEnds[] = {"<|endoftext|>",
                                                "<|end_of_text|>"};

// Describes a text by its local files and a sample of its documents.
class TextTraits {
 public:
  void AddFile(const std::string& name, uint64_t bytes);
  void AddDocument(const EncodedDocument& document);

  // Many small text files are articles or source code.
  bool HasArticles() const;
  bool HasPlainText() const { return has_plain_text_; }
  bool HasParagraphs() const { return has_paragraphs_; }
  // The documents must have been encoded without `special_tokens`.
  bool HasChats() const;
  bool HasSeparatorsInside() const { return 2 * with_separator_ > documents_; }

 private:
  uint64_t files_ = 0;
  uint64_t articles_ = 0;
  uint64_t documents_ = 0;
  uint64_t with_marker_ = 0;
  uint64_t with_separator_ = 0;
  bool begins_with_marker_ = false;
  bool has_records_ = false;
  bool has_plain_text_ = false;
  bool has_paragraphs_ = false;
};

// Samples the files, apart from standard input. A file that can only be read in
// order is sampled within its first `reach` bytes. `tokenizer` must have been
// opened without `special_tokens`.
absl::StatusOr<TextTraits> TraitsOf(FileSystem* fs,
                                    const std::vector<std::string>& paths,
                                    const TextOptions& text, bool skip_bad,
                                    uint64_t reach, const Tokenizer& tokenizer);

// Returns the token that ends a document, or "" for the tokenizer's end token.
std::string ChooseSeparator(const Tokenizer& tokenizer);

// Returns the entry's options, with a choice for each that it leaves open.
TextSpec ChooseReading(const NamedText& text, const TextTraits& traits,
                       const Tokenizer& tokenizer);

// Opens `options.tokenizer_file` for a command that reads `paths`, and makes a
// run's choices in `options` for all that `framing` leaves open.
absl::StatusOr<std::unique_ptr<Tokenizer>> PrepareReading(
    FileSystem* fs, const std::vector<std::string>& paths, Framing framing,
    EncodeOptions& options);

// Returns the options that decide the tokens, for a log.
std::string DescribeReading(const TextSpec& spec);

}  // namespace diloco

#endif  // COMMON_CORPUS_TEXT_DEFAULTS_H_
