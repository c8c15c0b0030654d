#include "common/model/added_tokens.h"

#include <map>
#include <nlohmann/json.hpp>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/json_text.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/model/ordered_json.h"
#include "common/model/tokenizer_files.h"

namespace diloco {
namespace {

using CompanionJson = nlohmann::ordered_json;
using AddedToken = HfTokenizer::AddedToken;

constexpr char kDecoderKey[] = "added_tokens_decoder";

absl::StatusOr<CompanionJson> ParseCompanion(const char* name,
                                             const std::string& text) {
  if (text.empty()) return CompanionJson::object();
  RETURN_IF_ERROR(WithContext(CheckJsonText(text), name));
  const std::string masked = MaskNonFinite(text);
  CompanionJson json = ParseOrderedJson(masked);
  if (json.is_object()) return json;
  return absl::InvalidArgumentError(
      json.is_discarded()
          ? absl::StrCat(name, ": not valid JSON ", JsonErrorPlace(masked))
          : absl::StrCat(name, ": not a JSON object"));
}

bool FlagOf(const CompanionJson& object, const char* key, bool otherwise) {
  const auto it = object.find(key);
  return it != object.end() && it->is_boolean() ? it->get<bool>() : otherwise;
}

// A token is written as its text, or as an object with `content` and flags. The
// text of the result is empty for any other value.
AddedToken TokenOf(const CompanionJson& value, bool special) {
  const auto content = value.find("content");
  const CompanionJson& text = content == value.end() ? value : *content;
  special = special || FlagOf(value, "special", false);
  return {.text = text.is_string() ? text.get<std::string>() : "",
          .special = special,
          .normalized = FlagOf(value, "normalized", !special),
          .lstrip = FlagOf(value, "lstrip", false),
          .rstrip = FlagOf(value, "rstrip", false)};
}

// In the order in which transformers gives ids to those that have none.
std::vector<AddedToken> NamedTokens(const CompanionJson& config) {
  std::vector<AddedToken> tokens;
  const auto add = [&](const CompanionJson& value) {
    AddedToken token = TokenOf(value, /*special=*/true);
    if (!token.text.empty()) tokens.push_back(std::move(token));
  };
  for (const char* key : {"bos_token", "eos_token", "unk_token", "sep_token",
                          "pad_token", "cls_token", "mask_token"}) {
    if (config.contains(key)) add(config.at(key));
  }
  for (const auto& [key, value] : config.items()) {
    if (key.ends_with("_token")) add(value);
  }
  for (const char* key :
       {"extra_special_tokens", "additional_special_tokens"}) {
    if (!config.contains(key)) continue;
    for (const CompanionJson& value : config.at(key)) add(value);
  }
  return tokens;
}

using TokensById = std::map<int64_t, AddedToken>;

absl::StatusOr<TokensById> TokensOfDecoder(const CompanionJson& decoder) {
  TokensById tokens;
  for (const auto& [key, value] : decoder.items()) {
    const AddedToken token = TokenOf(value, /*special=*/false);
    int64_t id = 0;
    const char* const problem =
        !absl::SimpleAtoi(key, &id) || token.text.empty()
            ? "expected an id with a token"
        : FlagOf(value, "single_word", false) ? "single_word is not supported"
                                              : nullptr;
    if (problem != nullptr) {
      return absl::InvalidArgumentError(
          absl::StrCat("tokenizer_config.json: ", kDecoderKey, ".",
                       Printable(key), ": ", problem));
    }
    tokens[id] = token;
  }
  return tokens;
}

// The tokens of added_tokens.json, where tokenizer.json has none for their id.
absl::StatusOr<TokensById> TokensOfList(const std::string& text,
                                        const std::vector<AddedToken>& named,
                                        const std::vector<AddedToken>& own) {
  ASSIGN_OR_RETURN(const CompanionJson list,
                   ParseCompanion("added_tokens.json", text));
  std::unordered_set<std::string> specials;
  for (const AddedToken& token : named) specials.insert(token.text);
  TokensById tokens;
  for (const auto& [content, id] : list.items()) {
    if (content.empty() || !id.is_number_unsigned()) {
      return absl::InvalidArgumentError(
          absl::StrCat("added_tokens.json: \"", Printable(content),
                       "\": expected a token with an id"));
    }
    const bool special = specials.contains(content);
    tokens[id.get<int64_t>()] = {
        .text = content, .special = special, .normalized = !special};
  }
  for (const AddedToken& token : own) tokens.erase(token.id);
  return tokens;
}

class TokenAdder {
 public:
  explicit TokenAdder(HfTokenizer* tokenizer) : tokenizer_(*tokenizer) {
    for (size_t i = 0; i < tokenizer_.added.size(); ++i) {
      places_[tokenizer_.added[i].text] = i;
    }
  }

  bool IsAdded(const std::string& text) const { return places_.contains(text); }

  // A known token keeps its id and takes the new flags. Any other gets the next
  // free id. Returns the id.
  int32_t Add(AddedToken token) {
    const auto [place, fresh] =
        places_.emplace(token.text, tokenizer_.added.size());
    const auto known = tokenizer_.vocab.find(token.text);
    if (!fresh) {
      token.id = tokenizer_.added[place->second].id;
    } else if (known != tokenizer_.vocab.end()) {
      token.id = known->second;
    } else {
      token.id = tokenizer_.size();
      tokenizer_.tokens.push_back(token.text);
    }
    if (fresh) tokenizer_.added.emplace_back();
    tokenizer_.added[place->second] = token;
    return token.id;
  }

 private:
  HfTokenizer& tokenizer_;
  std::unordered_map<std::string, size_t> places_;  // In `added`.
};

}  // namespace

bool TokenizerCompanions::IsLegacy() const {
  const auto json = ParseCompanion("", config);
  return json.ok() && FlagOf(*json, "legacy", false);
}

absl::StatusOr<TokenizerCompanions> ReadTokenizerCompanions(
    FileSystem* fs, const std::string& path) {
  TokenizerCompanions companions;
  for (const auto& [name, content] :
       {std::pair("tokenizer_config.json", &companions.config),
        std::pair("special_tokens_map.json", &companions.special_tokens_map),
        std::pair("added_tokens.json", &companions.added_tokens)}) {
    const std::string beside = JoinPath(DirName(path), name);
    if (!IsListed(fs, beside)) continue;
    ASSIGN_OR_RETURN(*content, ReadTokenizerFile(fs, beside));
  }
  return companions;
}

absl::StatusOr<SpecialTokenIds> ApplyCompanions(
    const TokenizerCompanions& companions, HfTokenizer* tokenizer) {
  ASSIGN_OR_RETURN(CompanionJson config,
                   ParseCompanion("tokenizer_config.json", companions.config));
  // A configuration that lists the added tokens supersedes the other two files.
  const bool lists_tokens = config.contains(kDecoderKey);
  if (!lists_tokens) {
    ASSIGN_OR_RETURN(const CompanionJson map,
                     ParseCompanion("special_tokens_map.json",
                                    companions.special_tokens_map));
    config.update(map);
  }
  const std::vector<AddedToken> named = NamedTokens(config);
  ASSIGN_OR_RETURN(const TokensById listed,
                   lists_tokens ? TokensOfDecoder(config.at(kDecoderKey))
                                : TokensOfList(companions.added_tokens, named,
                                               tokenizer->added));
  TokenAdder adder(tokenizer);
  bool warned = false;
  for (const auto& [stated, token] : listed) {
    const int32_t id = adder.Add(token);
    if (id == stated || std::exchange(warned, true)) continue;
    DILOCO_LOG(WARNING) << (lists_tokens ? "tokenizer_config.json"
                                         : "added_tokens.json")
                        << " gives \"" << Printable(token.text) << "\" the id "
                        << stated << ", but it gets " << id
                        << ", as in transformers";
  }
  const std::string end =
      TokenOf(config.value("eos_token", CompanionJson()), true).text;
  for (const AddedToken& token : named) {
    // An end token that no file defines is a sign of mixed-up files.
    const bool invented = token.text == end && !tokenizer->vocab.contains(end);
    if (!adder.IsAdded(token.text) && !invented) adder.Add(token);
  }
  return FindSpecialTokens(tokenizer->added, config.dump(),
                           companions.special_tokens_map);
}

TokenizerCompanions CompanionsAmong(
    const std::map<std::string, std::string>& files) {
  const auto text = [&](const char* name) {
    return files.contains(name) ? files.at(name) : std::string();
  };
  return {.config = text("tokenizer_config.json"),
          .special_tokens_map = text("special_tokens_map.json"),
          .added_tokens = text("added_tokens.json")};
}

HfTokenizer VocabularyOf(const SentencePieceModel& model) {
  HfTokenizer tokenizer;
  for (const SentencePieceModel::Piece& piece : model.pieces) {
    const int32_t id = tokenizer.size();
    tokenizer.vocab.emplace(piece.text, id);
    tokenizer.tokens.push_back(piece.text);
    if (piece.type == SentencePieceModel::Type::kControl) {
      tokenizer.added.push_back(
          {.text = piece.text, .id = id, .special = true});
    }
  }
  return tokenizer;
}

}  // namespace diloco
