// The weights of a Hugging Face directory, one file or sharded, matched by name
// against a layout.
#include "common/model/hf_weights.h"

#include <algorithm>
#include <cmath>
#include <map>
#include <nlohmann/json.hpp>
#include <set>
#include <utility>

#include "absl/functional/function_ref.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/strip.h"
#include "common/base/json_text.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/model/byte_tokenizer.h"
#include "common/model/hf_directory.h"
#include "common/model/safetensors.h"
#include "common/model/tokenizer_files.h"

namespace diloco {
namespace {

constexpr char kSingle[] = "model.safetensors";
constexpr char kIndex[] = "model.safetensors.index.json";
constexpr char kHead[] = "lm_head.weight";
constexpr char kEmbedding[] = "model.embed_tokens.weight";
constexpr uint64_t kMaxIndexBytes = 64 << 20;
// Names shown of a long list.
constexpr size_t kShown = 5;

struct Shards {
  std::vector<SafetensorsReader> readers;
  // Tensor name to its reader and entry.
  std::map<std::string, std::pair<size_t, const SafetensorsEntry*>> tensors;
};

// File names listed in the index, with the tensors each should hold.
absl::StatusOr<std::map<std::string, std::set<std::string>>> ReadIndex(
    FileSystem* fs, const std::string& path) {
  ASSIGN_OR_RETURN(const std::string text, ReadFile(fs, path, kMaxIndexBytes));
  RETURN_IF_ERROR(WithContext(CheckJsonText(text), path));
  const auto root = nlohmann::json::parse(text, nullptr, false);
  const auto fail = [&](absl::string_view why) {
    return absl::InvalidArgumentError(absl::StrCat(path, ": ", why));
  };
  if (root.is_discarded()) {
    return fail("not an index: not valid JSON " + JsonErrorPlace(text));
  }
  if (!root.is_object() || !root.contains("weight_map") ||
      !root["weight_map"].is_object()) {
    return fail("not an index: expected an object with a weight_map");
  }
  std::map<std::string, std::set<std::string>> files;
  for (const auto& [tensor, file] : root["weight_map"].items()) {
    if (!file.is_string()) return fail("a file name is not a string");
    const std::string name = file.get<std::string>();
    if (name.empty() || name.find('/') != std::string::npos) {
      return fail(absl::StrCat("\"", Printable(name),
                               "\" is not a file in this directory"));
    }
    files[name].insert(tensor);
  }
  return files;
}

absl::Status OpenShard(FileSystem* fs, const std::string& path,
                       Shards* shards) {
  ASSIGN_OR_RETURN(SafetensorsReader reader, SafetensorsReader::Open(fs, path));
  shards->readers.push_back(std::move(reader));
  return absl::OkStatus();
}

// Drops what torch.compile, DDP, FSDP and activation checkpointing add to a
// tensor's name.
std::string UnwrappedName(const std::string& name) {
  const std::string inner =
      absl::StrReplaceAll(name, {{"_orig_mod.", ""},
                                 {"_fsdp_wrapped_module.", ""},
                                 {"_checkpoint_wrapped_module.", ""}});
  return std::string(absl::StripPrefix(inner, "module."));
}

absl::StatusOr<Shards> OpenShards(FileSystem* fs, const std::string& dir) {
  Shards shards;
  const std::string index = JoinPath(dir, kIndex);
  if (fs->Exists(JoinPath(dir, kSingle))) {
    RETURN_IF_ERROR(OpenShard(fs, JoinPath(dir, kSingle), &shards));
  } else if (fs->Exists(index)) {
    ASSIGN_OR_RETURN(const auto files, ReadIndex(fs, index));
    for (const auto& [file, names] : files) {
      const std::string path = JoinPath(dir, file);
      if (!fs->Exists(path)) {
        return absl::NotFoundError(absl::StrCat(
            path, " is missing; ", index, " lists it for ", names.size(),
            names.size() == 1 ? " tensor" : " tensors"));
      }
      RETURN_IF_ERROR(OpenShard(fs, path, &shards));
      for (const std::string& name : names) {
        if (shards.readers.back().Find(name) != nullptr) continue;
        return absl::InvalidArgumentError(
            absl::StrCat(path, ": tensor \"", Printable(name),
                         "\" is missing; ", index, " says it is here"));
      }
    }
  } else {
    return absl::NotFoundError(absl::StrCat(
        dir, " has neither ", kSingle, " nor ", kIndex,
        fs->Exists(JoinPath(dir, "pytorch_model.bin"))
            ? "; pytorch_model.bin is a pickle and never read: convert it to "
              "safetensors"
            : ""));
  }
  // Only now: entries must not move any more.
  for (size_t i = 0; i < shards.readers.size(); ++i) {
    for (const SafetensorsEntry& entry : shards.readers[i].tensors()) {
      const auto [known, fresh] = shards.tensors.emplace(
          UnwrappedName(entry.name), std::pair(i, &entry));
      if (fresh) continue;
      return absl::InvalidArgumentError(
          absl::StrCat("tensor \"", Printable(entry.name), "\" is in ",
                       shards.readers[known->second.first].path(), " and in ",
                       shards.readers[i].path()));
    }
  }
  return shards;
}

std::string SomeOf(const std::vector<std::string>& names) {
  std::vector<std::string> shown(
      names.begin(), names.begin() + std::min(names.size(), kShown));
  return absl::StrCat(names.size(), " (", absl::StrJoin(shown, ", "),
                      names.size() > kShown ? ", ..." : "", ")");
}

// Rotary tables that old checkpoints store; they follow from the config.
bool IsDerived(const std::string& name) {
  return absl::EndsWith(name, ".rotary_emb.inv_freq");
}

absl::Status MatchNames(const std::string& dir, const Shards& shards,
                        const ModelConfig& config, const Layout& layout) {
  std::vector<std::string> missing, unexpected;
  for (const TensorSpec& tensor : layout.tensors) {
    if (shards.tensors.count(tensor.decl.name) == 0) {
      missing.push_back(tensor.decl.name);
    }
  }
  for (const auto& [name, place] : shards.tensors) {
    if (layout.Find(name) != nullptr || IsDerived(name)) continue;
    if (config.tied && name == kHead) continue;
    unexpected.push_back(name);
  }
  if (missing.empty() && unexpected.empty()) return absl::OkStatus();
  if (unexpected.empty() && missing == std::vector<std::string>{kHead}) {
    return absl::InvalidArgumentError(absl::StrCat(
        dir, ": the weights do not fit config.json: missing ", SomeOf(missing),
        "; if the model uses its embedding as the head, set "
        "tie_word_embeddings to true there"));
  }
  return absl::InvalidArgumentError(absl::StrCat(
      dir, ": the weights do not fit config.json:",
      missing.empty() ? "" : absl::StrCat(" missing ", SomeOf(missing)),
      missing.empty() || unexpected.empty() ? "" : ";",
      unexpected.empty() ? ""
                         : absl::StrCat(" unexpected ", SomeOf(unexpected))));
}

absl::Status ReadTensor(const Shards& shards, const TensorSpec& tensor,
                        const Layout& layout, int64_t offset,
                        absl::Span<float> out) {
  const auto& [index, entry] = shards.tensors.at(tensor.decl.name);
  const SafetensorsReader& reader = shards.readers[index];
  const std::vector<uint64_t> expected(tensor.decl.shape.begin(),
                                       tensor.decl.shape.end());
  if (entry->shape != expected) {
    return absl::InvalidArgumentError(absl::StrCat(
        reader.path(), ": tensor \"", entry->name, "\" has shape [",
        absl::StrJoin(entry->shape, ","), "], config.json asks for [",
        absl::StrJoin(expected, ","), "]"));
  }
  RETURN_IF_ERROR(reader.ReadFloatRange(*entry, offset, out));
  for (size_t i = 0; i < out.size(); ++i) {
    if (std::isfinite(out[i])) continue;
    return absl::InvalidArgumentError(absl::StrCat(
        reader.path(), ": ",
        layout.Describe(tensor.offset + offset + static_cast<int64_t>(i)),
        " is ", std::isnan(out[i]) ? "NaN" : "infinite"));
  }
  return absl::OkStatus();
}

// A tied model may carry its head a second time, as long as it is the same.
absl::Status CheckTiedHead(const Shards& shards, const TensorSpec& embedding,
                           int64_t offset, absl::Span<const float> values) {
  const auto head = shards.tensors.find(kHead);
  if (head == shards.tensors.end()) return absl::OkStatus();
  const auto& [index, entry] = head->second;
  std::vector<float> copy(values.size());
  const bool same_size = std::cmp_equal(entry->elements, embedding.elements) &&
                         embedding.decl.shape.size() == entry->shape.size();
  if (same_size) {
    RETURN_IF_ERROR(shards.readers[index].ReadFloatRange(*entry, offset,
                                                         absl::MakeSpan(copy)));
    if (std::equal(copy.begin(), copy.end(), values.begin())) {
      return absl::OkStatus();
    }
  }
  return absl::InvalidArgumentError(absl::StrCat(
      shards.readers[index].path(), ": ", kHead, " differs from ", kEmbedding,
      ", but config.json ties them; set tie_word_embeddings to false there to "
      "keep both"));
}

}  // namespace

absl::Status ReadHfRange(FileSystem* fs, const std::string& dir,
                         const ModelConfig& config, const Layout& layout,
                         int64_t first, absl::Span<float> values) {
  ASSIGN_OR_RETURN(Shards shards, OpenShards(fs, dir));
  // A tied matrix may be stored under either of its names.
  if (config.tied && shards.tensors.contains(kHead) &&
      !shards.tensors.contains(kEmbedding)) {
    shards.tensors[kEmbedding] = shards.tensors.at(kHead);
    shards.tensors.erase(kHead);
  }
  RETURN_IF_ERROR(MatchNames(dir, shards, config, layout));
  return layout.FillRange(
      first, values,
      [&](const TensorSpec& tensor, int64_t offset, absl::Span<float> out) {
        RETURN_IF_ERROR(ReadTensor(shards, tensor, layout, offset, out));
        return config.tied && tensor.decl.name == kEmbedding
                   ? CheckTiedHead(shards, tensor, offset, out)
                   : absl::OkStatus();
      });
}

absl::Status ReadHfWeights(FileSystem* fs, const std::string& dir,
                           const ModelConfig& config, const Layout& layout,
                           absl::Span<float> theta) {
  if (static_cast<int64_t>(theta.size()) != layout.elements) {
    return absl::InvalidArgumentError(
        absl::StrCat("the model has ", theta.size(), " values, the layout ",
                     layout.elements));
  }
  return ReadHfRange(fs, dir, config, layout, 0, theta);
}

absl::Status CheckHfWeights(FileSystem* fs, const std::string& dir,
                            const ModelConfig& config, const Layout& layout) {
  std::vector<float> values(std::min<int64_t>(layout.elements, 1 << 23));
  for (int64_t first = 0; first < layout.elements; first += std::ssize(values))
    RETURN_IF_ERROR(
        ReadHfRange(fs, dir, config, layout, first, absl::MakeSpan(values)));
  return absl::OkStatus();
}

absl::StatusOr<std::string> RecordHfLayout(FileSystem* fs,
                                           const std::string& dir,
                                           const ModelConfig& config) {
  ASSIGN_OR_RETURN(const Shards shards, OpenShards(fs, dir));
  const bool has_16_bits =
      std::ranges::any_of(shards.tensors, [](const auto& tensor) {
        return SafetensorsDtypeBits(tensor.second.second->dtype) == 16;
      });
  nlohmann::json tensors = nlohmann::json::object();
  for (const auto& [name, place] : shards.tensors) {
    // A tied matrix that is stored only as the head becomes the embedding.
    if (name == kHead && !shards.tensors.contains(kEmbedding)) continue;
    const SafetensorsEntry& stored = *place.second;
    const bool keeps_fp32 = has_16_bits && stored.dtype == "F32";
    if (IsDerived(name)) {
      std::vector<float> values(stored.elements);
      RETURN_IF_ERROR(shards.readers[place.first].ReadFloats(
          stored, absl::MakeSpan(values)));
      if (values.empty() || !std::ranges::all_of(values, [](float value) {
            return std::isfinite(value);
          }))
        continue;
      tensors[name]["shape"] = stored.shape;
      tensors[name]["values"] = values;
    } else if (config.tied && shards.tensors.contains(kHead) &&
               (name == kHead || name == kEmbedding)) {
      tensors[name]["from"] = kEmbedding;
    } else if (keeps_fp32) {
      tensors[name]["from"] = name;
    }
    if (keeps_fp32)
      tensors[name]["fp32"] = nlohmann::json::array({"bf16", "fp16"});
  }
  if (tensors.empty()) return std::string();
  return absl::StrCat(R"({"format":1,"tensors":)", tensors.dump(), "}");
}

std::vector<std::string> HfTokenizerFiles(FileSystem* fs,
                                          const std::string& dir) {
  std::vector<std::string> files;
  if (HasByteTokenizer(fs, dir)) return files;
  for (const char* name : kTokenizerFileNames) {
    std::string path = JoinPath(dir, name);
    if (IsListed(fs, path)) files.push_back(std::move(path));
  }
  return files;
}

}  // namespace diloco
