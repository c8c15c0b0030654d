#include "common/tokenizer/word_encoder.h"

#include <algorithm>
#include <cstring>
#include <optional>
#include <type_traits>
#include <utility>

#include "absl/container/flat_hash_map.h"
#include "absl/strings/match.h"
#include "absl/strings/str_format.h"
#include "common/base/utf8.h"

namespace diloco {
namespace {

constexpr int32_t kNone = -1;

// The tokens <0x00> to <0xFF>, for what has none of its own.
class ByteTokens {
 public:
  explicit ByteTokens(const HfTokenizer& tokenizer) {
    ids_.fill(kNone);
    if (!tokenizer.byte_fallback) return;
    for (int byte = 0; byte < 256; ++byte) {
      const auto it = tokenizer.vocab.find(absl::StrFormat("<0x%02X>", byte));
      if (it != tokenizer.vocab.end()) ids_[byte] = it->second;
    }
  }
  // False, and nothing is added, when one of the bytes has none.
  bool Append(absl::string_view text,
              absl::FunctionRef<void(int32_t)> add) const {
    const auto id_of = [&](char c) { return ids_[static_cast<uint8_t>(c)]; };
    for (const char c : text) {
      if (id_of(c) == kNone) return false;
    }
    for (const char c : text) add(id_of(c));
    return true;
  }

 private:
  std::array<int32_t, 256> ids_;
};

// Byte-pair encoding as Hugging Face does it: of all neighbours the pair is
// joined that stands first in the list of merges, leftmost first.
class BytePairs final : public WordEncoder {
 public:
  BytePairs(const HfTokenizer& tokenizer, bool byte_level)
      : byte_level_(byte_level),
        fuse_unk_(tokenizer.fuse_unk),
        unk_(tokenizer.unk_id.value_or(kNone)),
        fallback_(tokenizer) {
    bytes_.fill(kNone);
    for (const auto& [text, id] : tokenizer.vocab) {
      std::string word = text;
      if (byte_level) {
        std::optional<std::string> bytes = BytesOfLetters(text);
        // Such a token cannot come out of text.
        if (!bytes.has_value()) continue;
        word = *std::move(bytes);
      }
      if (word.size() == 1) bytes_[static_cast<uint8_t>(word[0])] = id;
      const bool single = !word.empty() && Utf8Length(word) == word.size();
      if (tokenizer.ignore_merges) words_.emplace(word, id);
      if (!byte_level && single) characters_.emplace(word, id);
    }
    merges_.reserve(tokenizer.merges.size());
    cuts_at_spaces_ = !byte_level && !tokenizer.ignore_merges &&
                      characters_.contains(kSpaceLetter);
    for (const HfTokenizer::Merge& merge : tokenizer.merges) {
      merges_[KeyOf(merge.left, merge.right)] = {merge.rank, merge.result};
      if (absl::StartsWith(tokenizer.tokens[merge.right], kSpaceLetter) &&
          !absl::EndsWith(tokenizer.tokens[merge.left], kSpaceLetter)) {
        cuts_at_spaces_ = false;
      }
    }
  }

  bool CutsAtSpaces() const override { return cuts_at_spaces_; }

  void Encode(absl::string_view word,
              std::vector<int32_t>* ids) const override {
    if (const auto it = words_.find(word); it != words_.end()) {
      ids->push_back(it->second);
      return;
    }
    std::vector<Symbol> symbols = SymbolsOf(word);
    Join(symbols);
    for (const Symbol& symbol : symbols) {
      if (symbol.id != kNone) ids->push_back(symbol.id);
    }
  }

 private:
  struct Symbol {
    int32_t id;  // kNone: joined to the one before.
    uint32_t previous;
    uint32_t next;
  };
  struct Rank {
    int32_t rank;
    int32_t result;
  };
  // A pair that can be joined, or could when it was found.
  struct Candidate {
    int32_t rank;
    uint32_t at;
    int32_t result;
    bool operator<(const Candidate& other) const {  // For a heap: worse.
      return rank != other.rank ? rank > other.rank : at > other.at;
    }
  };

  static uint64_t KeyOf(int32_t left, int32_t right) {
    return uint64_t{static_cast<uint32_t>(left)} << 32 |
           static_cast<uint32_t>(right);
  }

  std::vector<Symbol> SymbolsOf(absl::string_view word) const {
    std::vector<Symbol> symbols;
    symbols.reserve(word.size());
    const auto add = [&](int32_t id) {
      const auto at = static_cast<uint32_t>(symbols.size());
      symbols.push_back({id, at - 1, at + 1});
    };
    // An unknown character waits for more of its kind, also behind the bytes of
    // others: so does the package.
    bool unknown = false;
    for (size_t at = 0; at < word.size();) {
      const size_t length = byte_level_ ? 1 : Utf8Length(word.substr(at));
      const absl::string_view character = word.substr(at, length);
      at += length;
      int32_t id = kNone;
      if (length == 1) {
        id = bytes_[static_cast<uint8_t>(character[0])];
      } else if (const auto it = characters_.find(character);
                 it != characters_.end()) {
        id = it->second;
      }
      if (id != kNone) {
        if (unknown) add(unk_);
        unknown = false;
        add(id);
      } else if (!fallback_.Append(character, add) && unk_ != kNone) {
        if (unknown && !fuse_unk_) add(unk_);
        unknown = true;
      }
    }
    if (unknown) add(unk_);
    return symbols;
  }

  void Join(std::vector<Symbol>& symbols) const {
    const auto size = static_cast<uint32_t>(symbols.size());
    std::vector<Candidate> heap;
    heap.reserve(size);
    const auto find = [&](uint32_t at) -> const Rank* {
      if (at >= size || symbols[at].next >= size) return nullptr;
      const auto it =
          merges_.find(KeyOf(symbols[at].id, symbols[symbols[at].next].id));
      return it == merges_.end() ? nullptr : &it->second;
    };
    for (uint32_t at = 0; at + 1 < size; ++at) {
      if (const Rank* pair = find(at)) {
        heap.push_back({pair->rank, at, pair->result});
      }
    }
    std::make_heap(heap.begin(), heap.end());
    const auto push = [&](uint32_t at) {
      const Rank* const pair = find(at);
      if (pair == nullptr) return;
      heap.push_back({pair->rank, at, pair->result});
      std::push_heap(heap.begin(), heap.end());
    };
    while (!heap.empty()) {
      std::pop_heap(heap.begin(), heap.end());
      const Candidate best = heap.back();
      heap.pop_back();
      Symbol& left = symbols[best.at];
      if (left.id == kNone) continue;
      const Rank* const now = find(best.at);
      if (now == nullptr || now->result != best.result) continue;
      Symbol& right = symbols[left.next];
      left.id = best.result;
      left.next = right.next;
      right.id = kNone;
      if (left.next < size) symbols[left.next].previous = best.at;
      push(left.previous);  // size or more: there is none.
      push(best.at);
    }
  }

  const bool byte_level_;
  const bool fuse_unk_;
  const int32_t unk_;
  const ByteTokens fallback_;
  bool cuts_at_spaces_ = false;
  std::array<int32_t, 256> bytes_;
  absl::flat_hash_map<std::string, int32_t> characters_;
  absl::flat_hash_map<std::string, int32_t> words_;
  absl::flat_hash_map<uint64_t, Rank> merges_;
};

// The pieces whose scores have the largest sum; of equal sums the one found
// first, so that the type of the sum matters: float for SentencePiece, double
// for Hugging Face. Neighbouring characters that no piece has are one unknown
// token.
template <typename Sum>
class Unigram final : public WordEncoder {
 public:
  explicit Unigram(const HfTokenizer& tokenizer)
      : scores_(tokenizer.scores.begin(), tokenizer.scores.end()),
        unk_(*tokenizer.unk_id),
        unk_score_(*std::min_element(scores_.begin(), scores_.end()) - 10),
        fallback_(tokenizer) {
    for (const auto& [text, id] : tokenizer.vocab) {
      longest_ = std::max(longest_, text.size());
      for (size_t end = 1; end < text.size(); ++end) {
        if ((text[end] & 0xC0) == 0x80) continue;
        pieces_.emplace(text.substr(0, end), kNone);
      }
      pieces_[text] = id;
    }
  }

  bool CutsAtSpaces() const override { return false; }

  void Encode(absl::string_view word,
              std::vector<int32_t>* ids) const override {
    const std::vector<Best> best = BestPaths(word);
    std::vector<std::pair<size_t, size_t>> path;  // From the last piece on.
    bool unknown = false;
    for (size_t end = word.size(); end > 0;) {
      const Best& piece = best[end];
      const bool also = piece.id == unk_;
      if (also && unknown) {
        path.back().first = piece.begin;
      } else {
        path.emplace_back(piece.begin, end);
      }
      unknown = also;
      end = piece.begin;
    }
    for (auto it = path.rbegin(); it != path.rend(); ++it) {
      const absl::string_view piece =
          word.substr(it->first, it->second - it->first);
      if (best[it->second].id != unk_) {
        ids->push_back(best[it->second].id);
      } else if (!fallback_.Append(piece,
                                   [&](int32_t id) { ids->push_back(id); })) {
        ids->push_back(unk_);
      }
    }
  }

 private:
  struct Best {  // The piece that ends here on the best path.
    Sum score = 0;
    int32_t id = 0;
    size_t begin = SIZE_MAX;
  };

  std::vector<Best> BestPaths(absl::string_view word) const {
    std::vector<Best> best(word.size() + 1);
    for (size_t begin = 0; begin < word.size();) {
      const size_t single = begin + Utf8Length(word.substr(begin));
      // A float has no room for the sum of a long text. SentencePiece 0.2
      // starts again, too, and by comparison about here.
      if (std::is_same_v<Sum, float> && best[begin].score < -100'000) {
        const Sum base = best[begin].score;
        const size_t last = std::min(word.size(), begin + longest_);
        for (size_t end = begin; end <= last; ++end) best[end].score -= base;
      }
      const auto offer = [&](size_t end, Sum score, int32_t id) {
        const Sum sum = best[begin].score + score;
        if (best[end].begin != SIZE_MAX && !(sum > best[end].score)) return;
        best[end] = {sum, id, begin};
      };
      bool has_single = false;
      for (size_t end = single;; end += Utf8Length(word.substr(end))) {
        const auto it = pieces_.find(word.substr(begin, end - begin));
        if (it == pieces_.end()) break;
        if (it->second != kNone) {
          offer(end, scores_[it->second], it->second);
          has_single = has_single || end == single;
        }
        if (end == word.size()) break;
      }
      if (!has_single) offer(single, unk_score_, unk_);
      begin = single;
    }
    return best;
  }

  // Also what pieces begin with, as kNone.
  absl::flat_hash_map<std::string, int32_t> pieces_;
  size_t longest_ = 0;
  const std::vector<Sum> scores_;
  const int32_t unk_;
  const Sum unk_score_;
  const ByteTokens fallback_;
};

}  // namespace

std::unique_ptr<WordEncoder> MakeWordEncoder(const HfTokenizer& tokenizer) {
  if (tokenizer.algorithm == HfTokenizer::Algorithm::kUnigram) {
    return std::make_unique<Unigram<double>>(tokenizer);
  }
  return std::make_unique<BytePairs>(
      tokenizer, !tokenizer.pre_tokenizers.empty() &&
                     tokenizer.pre_tokenizers.back().kind ==
                         HfTokenizer::PreTokenizer::Kind::kByteLevel);
}

std::unique_ptr<WordEncoder> MakeWordEncoder(const SentencePieceModel& model) {
  using Type = SentencePieceModel::Type;
  const bool merges = model.algorithm == SentencePieceModel::Algorithm::kBpe;
  const bool scores =
      model.algorithm == SentencePieceModel::Algorithm::kUnigram;
  if ((!merges && !scores) || model.unk_id < 0) return nullptr;
  HfTokenizer plain;
  uint64_t beginnings = 0;
  for (size_t id = 0; id < model.pieces.size(); ++id) {
    const SentencePieceModel::Piece& piece = model.pieces[id];
    beginnings += BytesOfBeginnings(piece.text);
    if (scores && beginnings > kMaxBeginnings) return nullptr;
    plain.tokens.push_back(piece.text);
    plain.scores.push_back(piece.score);
    if (piece.type == Type::kControl || piece.type == Type::kUnknown) continue;
    // Single characters that are symbols just take no part in merges.
    if (piece.type == Type::kUnused ||
        (piece.type == Type::kUserDefined &&
         (scores || Utf8Length(piece.text) != piece.text.size()))) {
      return nullptr;
    }
    plain.vocab.emplace(piece.text, static_cast<int32_t>(id));
  }
  plain.byte_fallback = model.byte_fallback;
  plain.unk_id = model.unk_id;
  plain.fuse_unk = true;
  if (scores) return std::make_unique<Unigram<float>>(plain);
  plain.merges = DeriveMerges(model);
  return std::make_unique<BytePairs>(plain, /*byte_level=*/false);
}

void CutAtSpaces(absl::string_view text,
                 absl::FunctionRef<void(absl::string_view)> word) {
  size_t begin = 0;
  for (size_t at = 0; at < text.size();) {
    at = text.find(kSpaceLetter, at);
    if (at == absl::string_view::npos) break;
    if (at > begin) {
      word(text.substr(begin, at - begin));
      begin = at;
    }
    while (absl::StartsWith(text.substr(at), kSpaceLetter)) {
      at += kSpaceLetter.size();
    }
  }
  if (begin < text.size()) word(text.substr(begin));
}

void WordCache::Encode(
    absl::string_view word, std::vector<int32_t>* ids,
    absl::FunctionRef<void(absl::string_view, std::vector<int32_t>*)> encode) {
  if (word.size() > kWordBytes) return encode(word, ids);
  std::array<uint64_t, 4> key{};
  std::memcpy(key.data(), word.data(), word.size());
  key[3] |= uint64_t{word.size()} << 56;
  uint64_t hash = 0;
  for (const uint64_t part : key) {
    hash = (hash ^ part) * 0x9e3779b97f4a7c15;
    hash ^= hash >> 32;
  }
  Entry& entry = entries_[hash % kEntries];
  // Without a call, which == makes of it.
  uint64_t differs = 0;
  for (size_t i = 0; i < key.size(); ++i) differs |= entry.key[i] ^ key[i];
  if (differs == 0) {
    ids->insert(ids->end(), entry.ids.begin(), entry.ids.begin() + entry.count);
    return;
  }
  const size_t before = ids->size();
  encode(word, ids);
  const size_t count = ids->size() - before;
  if (count > kIds) return;
  entry.key = key;
  entry.count = static_cast<int32_t>(count);
  std::copy(ids->begin() + static_cast<int64_t>(before), ids->end(),
            entry.ids.begin());
}

}  // namespace diloco
