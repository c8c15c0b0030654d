// Lets a command that checks several drafts of one run file, as `config init`
// does, go through the files of each text only once, and parse its tokenizer
// once.
#ifndef COMMON_CORPUS_TEXT_MEMO_H_
#define COMMON_CORPUS_TEXT_MEMO_H_

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "common/corpus/run_tokenizer.h"
#include "common/corpus/source_files.h"

namespace diloco {

// While a TextMemo exists, its thread takes the files of a text as it first
// found them. A daemon must not have one, because it would miss their changes.
struct TextMemo {
  struct Listing {
    NamedText text;
    ListedSource listed;  // The files are not cut into parts yet.
    std::vector<std::string> notes;
  };

  TextMemo() : outer(std::exchange(current, this)) {}
  TextMemo(const TextMemo&) = delete;
  TextMemo& operator=(const TextMemo&) = delete;
  ~TextMemo() { current = outer; }

  struct OpenedTokenizer {
    TokenizerFiles files;
    bool special_tokens = false;
    std::shared_ptr<const Tokenizer> tokenizer;
  };

  static inline thread_local TextMemo* current = nullptr;
  TextMemo* const outer;
  std::vector<Listing> listings;
  std::vector<OpenedTokenizer> tokenizers;
  std::vector<TextSpec> decodable;  // These have passed CheckEncodingOfSource.
};

}  // namespace diloco

#endif  // COMMON_CORPUS_TEXT_MEMO_H_
