// The SentencePiece library behind standard types only: its header declares
// absl::string_view as std::string_view, which does not go together with
// Abseil's own in one file. Used by tokenizer.cc and by train-tokenizer.
#ifndef COMMON_TOKENIZER_SENTENCEPIECE_ENGINE_H_
#define COMMON_TOKENIZER_SENTENCEPIECE_ENGINE_H_

#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>

#include "common/tokenizer/sentencepiece/plugin.h"

namespace diloco {

// Thread-safe once loaded.
using SentencePieceEngine = std::unique_ptr<SentencePiecePlugin::Processor>;

// Returns an empty string, or what went wrong.
std::string LoadSentencePiece(std::string_view serialized,
                              SentencePieceEngine* engine);

// Trains a model with SentencePiece's own options ({"vocab_size", "2048"}, ...)
// on the sentences that `next` yields until it returns false. Returns an empty
// string, or what went wrong.
std::string TrainSentencePiece(
    const std::unordered_map<std::string, std::string>& options,
    const std::function<bool(std::string*)>& next,
    std::string* serialized_model);

}  // namespace diloco

#endif  // COMMON_TOKENIZER_SENTENCEPIECE_ENGINE_H_
