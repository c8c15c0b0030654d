#include "common/model/trained_as.h"

#include <algorithm>
#include <nlohmann/json.hpp>
#include <utility>

#include "absl/functional/function_ref.h"
#include "common/base/json_text.h"
#include "common/model/added_tokens.h"
#include "common/model/hf_directory.h"
#include "common/model/hf_tokenizer.h"
#include "common/model/ordered_json.h"

namespace diloco {
namespace {

using Files = std::map<std::string, std::string>;
using KeyedJson = nlohmann::ordered_json;

constexpr char kTokenizerConfigFile[] = "tokenizer_config.json";
constexpr char kTokensMapFile[] = "special_tokens_map.json";

// Applies `edit` to a file that holds a JSON object, and to no other.
void EditJsonFile(Files& files, const char* name,
                  absl::FunctionRef<void(KeyedJson&)> edit) {
  const auto file = files.find(name);
  if (file == files.end() || !CheckJsonText(file->second).ok()) return;
  const KeyedJson before = ParseOrderedJson(file->second);
  if (!before.is_object()) return;
  KeyedJson json = before;
  edit(json);
  if (json == before) return;
  file->second =
      json.dump(2, ' ', false, KeyedJson::error_handler_t::replace) + "\n";
}

void AddOnce(std::vector<int32_t>& ids, int32_t id) {
  if (id >= 0 && std::ranges::count(ids, id) == 0) ids.push_back(id);
}

class TrainedTokens {
 public:
  TrainedTokens(const TrainedAs& trained, const HfTokenizer& tokenizer,
                const SpecialTokenIds& own)
      : trained_(trained), tokenizer_(tokenizer), own_(own), named_(own) {
    for (const int32_t id : trained.separator_ids)
      AddOnce(ends_, id < tokenizer.size() ? id : -1);
    for (const std::string& token : trained.separators) {
      const auto found = std::ranges::find(tokenizer.tokens, token);
      if (token.empty()) {
        AddOnce(ends_, own.eos);
      } else if (found != tokenizer.tokens.end()) {
        AddOnce(ends_, static_cast<int32_t>(found - tokenizer.tokens.begin()));
      }
    }
  }

  // A new model knows only the tokens that its text had.
  void DescribeNewModel(ModelConfig& config, Files& files) {
    if (ends_.empty()) return;
    config.eos_ids = ends_;
    if (std::ranges::count(ends_, own_.eos) == 0 && IsAdded(ends_[0]))
      named_.eos = ends_[0];
    if (trained_.bos.empty()) return KeepStartToken(files);
    const bool had_bos =
        trained_.bos == "auto" ? adds_bos_ : trained_.bos == "true";
    if (had_bos != adds_bos_) SetPrefix(had_bos ? own_.bos : -1, files);
    // Without a start token, a document begins after the previous one's end.
    if (had_bos || !IsAdded(ends_[0])) return;
    config.bos_ids = {ends_[0]};
    if (own_.bos >= 0) named_.bos = ends_[0];
  }

  // A fine-tune must also stop at the end of its new documents.
  void DescribeFineTune(ModelConfig& config, Files& files) {
    if (trained_.bos.empty()) KeepStartToken(files);
    if (trained_.bos == "true" && !adds_bos_) SetPrefix(own_.bos, files);
    if (config.eos_ids.empty()) AddOnce(config.eos_ids, own_.eos);
    for (const int32_t id : ends_) AddOnce(config.eos_ids, id);
    EditJsonFile(files, kHfGenerationConfig, [this](KeyedJson& json) {
      if (!json.contains("eos_token_id")) return;
      KeyedJson ids = json["eos_token_id"];
      if (ids.is_null()) ids = KeyedJson::array();
      if (!ids.is_array()) ids = KeyedJson::array({ids});
      const size_t before = ids.size();
      for (const int32_t id : ends_) {
        if (std::count(ids.begin(), ids.end(), id) == 0) ids.push_back(id);
      }
      if (ids.size() > before) json["eos_token_id"] = ids;
    });
    // Some classes have a start token that no file names.
    if (named_.bos < 0 && config.bos_ids.size() == 1 &&
        IsAdded(config.bos_ids[0]))
      named_.bos = config.bos_ids[0];
  }

  // The model saw the ids of tokenizer.json. Any other class of transformers 5
  // replaces that file's rules for splitting text with its own.
  void DescribeTokenizer(Files& files) const {
    EditJsonFile(files, kTokenizerConfigFile, [this](KeyedJson& json) {
      if (json["tokenizer_class"] != "PreTrainedTokenizerFast") {
        // These classes pad on the left, which a batched generate() needs.
        if (!json.contains("padding_side") &&
            json["tokenizer_class"].dump().find("LlamaTokenizer") !=
                std::string::npos)
          json["padding_side"] = "left";
        json["tokenizer_class"] = "PreTrainedTokenizerFast";
        json.erase("auto_map");
        // transformers 4 would add token_type_ids, which generate() rejects.
        json["model_input_names"] = {"input_ids", "attention_mask"};
        if (json.contains("add_bos_token")) json["add_bos_token"] = adds_bos_;
        for (const auto& [key, id] : Roles()) {
          if (id >= 0 && json.value(key, KeyedJson()).is_null())
            json[key] = tokenizer_.tokens[id];
        }
      }
      if (trained_.new_model_context == 0) return;
      json["model_max_length"] = trained_.new_model_context;
      if (json.contains("add_bos_token")) json["add_bos_token"] = adds_bos_;
      RenameTokens(json);
    });
    if (trained_.new_model_context == 0) return;
    EditJsonFile(files, kTokensMapFile,
                 [this](KeyedJson& json) { RenameTokens(json); });
  }

 private:
  std::vector<std::pair<const char*, int32_t>> Roles() const {
    return {{"bos_token", named_.bos},
            {"eos_token", named_.eos},
            {"pad_token", named_.pad}};
  }
  void RenameTokens(KeyedJson& json) const {
    if (named_.bos != own_.bos)
      json["bos_token"] = tokenizer_.tokens[named_.bos];
    if (named_.eos != own_.eos)
      json["eos_token"] = tokenizer_.tokens[named_.eos];
  }
  // Naming any other token as a special one would change how text is split.
  bool IsAdded(int32_t id) const {
    return std::ranges::count(tokenizer_.added, id,
                              &HfTokenizer::AddedToken::id) > 0;
  }

  // The generic class adds a start token only if tokenizer.json says so.
  void KeepStartToken(Files& files) {
    bool wanted = false;
    EditJsonFile(files, kTokenizerConfigFile, [&](const KeyedJson& json) {
      wanted = json.value("add_bos_token", KeyedJson()) == true;
    });
    if (wanted && !adds_bos_ && own_.bos >= 0) SetPrefix(own_.bos, files);
  }

  // Makes the tokenizer begin a text with `id`, or with nothing if that is -1.
  void SetPrefix(int32_t id, Files& files) {
    using nlohmann::json;
    json root = json::parse(files.at("tokenizer.json"), nullptr, false);
    if (!root.is_object()) return;
    adds_bos_ = id >= 0;
    json& processor = root["post_processor"] = nullptr;
    if (id >= 0) {
      const std::string& token = tokenizer_.tokens[id];
      const auto item = [](const char* kind, const std::string& name) {
        return json{{kind, {{"id", name}, {"type_id", 0}}}};
      };
      const json start = item("SpecialToken", token);
      processor["type"] = "TemplateProcessing";
      processor["single"] = json::array({start, item("Sequence", "A")});
      processor["pair"] = json::array(
          {start, item("Sequence", "A"), start, item("Sequence", "B")});
      processor["special_tokens"][token] = {{"id", token},
                                            {"ids", json::array({id})},
                                            {"tokens", json::array({token})}};
    }
    files["tokenizer.json"] = root.dump();
  }

  const TrainedAs& trained_;
  const HfTokenizer& tokenizer_;
  const SpecialTokenIds own_;  // As the tokenizer's files name them.
  SpecialTokenIds named_;      // As the export names them.
  std::vector<int32_t> ends_;
  bool adds_bos_ = !tokenizer_.prefix.empty();
};

}  // namespace

void DescribeAsTrained(const TrainedAs& trained, ModelConfig& config,
                       Files& files) {
  const bool is_new = trained.new_model_context > 0;
  // The weights depend on the RoPE scaling that they were trained with.
  if (is_new) config.max_positions = trained.new_model_context;
  if (!files.contains("tokenizer.json")) return;
  auto tokenizer = ParseHfTokenizer("tokenizer.json", files["tokenizer.json"]);
  if (!tokenizer.ok()) return;
  const auto own = ApplyCompanions(CompanionsAmong(files), &*tokenizer);
  if (!own.ok()) return;
  TrainedTokens tokens(trained, *tokenizer, *own);
  if (is_new) {
    tokens.DescribeNewModel(config, files);
  } else {
    tokens.DescribeFineTune(config, files);
  }
  tokens.DescribeTokenizer(files);
}

}  // namespace diloco
