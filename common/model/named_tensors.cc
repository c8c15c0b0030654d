#include "common/model/named_tensors.h"

#include <algorithm>
#include <map>
#include <memory>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/json_text.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/model/hf_directory.h"
#include "common/model/transformers_model.h"
#include "nlohmann/json.hpp"

namespace diloco {
namespace {

bool IsBuffer(const TensorDecl& tensor) {
  return tensor.tensor_class == TensorClass::kBuffer;
}

const char* TensorKind(const TensorDecl& tensor) {
  if (tensor.tensor_class == TensorClass::kEmbedding) return "embedding";
  return IsBuffer(tensor) ? "buffer" : "parameter";
}

bool IsTensorEntry(const nlohmann::json& entry) {
  return entry.is_array() && entry.size() == 3 && entry[0].is_string() &&
         entry[1].is_array() && entry[2].is_string() &&
         std::all_of(entry[1].begin(), entry[1].end(),
                     [](const nlohmann::json& size) {
                       return size.is_number_unsigned();
                     });
}

std::string KindAndShape(const TensorDecl& tensor) {
  return absl::StrCat(IsBuffer(tensor) ? "a buffer [" : "[",
                      absl::StrJoin(tensor.shape, ", "), "]");
}

std::string DifferenceLine(absl::string_view title,
                           absl::Span<const std::string> items) {
  // Three such lines must fit into a status message.
  constexpr size_t kListed = 8;
  if (items.empty()) return "";
  return absl::StrCat("\n  ", title, " (", items.size(),
                      "): ", absl::StrJoin(items.subspan(0, kListed), "; "),
                      items.size() > kListed ? "; ..." : "");
}

absl::Status CompareTensors(const std::vector<TensorDecl>& run,
                            const std::vector<TensorDecl>& worker,
                            absl::string_view remedy) {
  std::map<absl::string_view, const TensorDecl*> unmatched;
  for (const TensorDecl& tensor : worker) unmatched[tensor.name] = &tensor;
  std::vector<std::string> missing, different, extra;
  for (const TensorDecl& wanted : run) {
    const auto found = unmatched.extract(wanted.name);
    if (found.empty()) {
      missing.push_back(Printable(wanted.name));
      continue;
    }
    const TensorDecl& given = *found.mapped();
    if (given.shape != wanted.shape || IsBuffer(given) != IsBuffer(wanted)) {
      different.push_back(absl::StrCat(Printable(wanted.name), " is ",
                                       KindAndShape(given), " here, ",
                                       KindAndShape(wanted), " in the run"));
    }
  }
  extra.reserve(unmatched.size());
  for (const auto& [name, tensor] : unmatched) extra.push_back(Printable(name));
  if (missing.empty() && extra.empty() && different.empty())
    return absl::OkStatus();
  return WithCause(extra.empty() ? Cause::kTensorsDiffer : Cause::kExtraTensors,
                   absl::FailedPreconditionError(absl::StrCat(
                       "this worker's tensors differ from the run's; ", remedy,
                       DifferenceLine("missing or frozen here", missing),
                       DifferenceLine("not in the run", extra),
                       DifferenceLine("different", different))));
}

bool ChecksumsDiffer(const nlohmann::json& ours, const nlohmann::json& theirs) {
  bool compared = false;
  for (const auto& entry : ours.items()) {
    const auto other = theirs.find(entry.key());
    if (other == theirs.end()) continue;
    if (*other == entry.value()) return false;
    compared = true;
  }
  return compared;
}

}  // namespace

absl::StatusOr<TensorDecl> DeclareTensor(std::string name,
                                         std::vector<int64_t> shape,
                                         absl::string_view kind) {
  TensorDecl tensor{std::move(name), std::move(shape)};
  if (kind == "buffer") {
    tensor.tensor_class = TensorClass::kBuffer;
  } else if (kind == "embedding") {
    tensor.tensor_class = TensorClass::kEmbedding;
  } else if (kind != "parameter") {
    return absl::InvalidArgumentError(absl::StrCat(
        "tensor ", Printable(tensor.name), " has kind \"", Printable(kind),
        "\"; expected parameter, embedding or buffer"));
  } else if (tensor.shape.size() < 2) {
    tensor.tensor_class = TensorClass::kVector;
  }
  // Clearing `decayed` lays the buffers out last. Buffers move much further
  // than weights, and should not share a codec's scale with them.
  tensor.decayed = !IsBuffer(tensor);
  return tensor;
}

absl::StatusOr<ModelConfig> ModelOfTensors(std::vector<TensorDecl> tensors) {
  if (tensors.empty()) return absl::InvalidArgumentError("has no tensors");
  RETURN_IF_ERROR(BuildLayout(tensors, 1).status());
  ModelConfig model;
  model.named_tensors =
      std::make_shared<const std::vector<TensorDecl>>(std::move(tensors));
  return model;
}

std::string TensorListJson(const std::vector<TensorDecl>& tensors) {
  nlohmann::json list = nlohmann::json::array();
  for (const TensorDecl& tensor : tensors) {
    list.push_back({tensor.name, tensor.shape, TensorKind(tensor)});
  }
  return list.dump();
}

absl::StatusOr<ModelConfig> ParseTensorList(absl::string_view text) {
  RETURN_IF_ERROR(CheckJsonText(text));
  auto list = nlohmann::json::parse(text, nullptr, false);
  if (list.is_array() && !list.empty() && list.back().is_object()) {
    list.erase(list.size() - 1);
  }
  if (!list.is_array() ||
      !std::all_of(list.begin(), list.end(), IsTensorEntry)) {
    return WithCause(
        Cause::kMalformedTensors,
        absl::InvalidArgumentError(
            "malformed tensor list; expected [[name, shape, kind], ...]"));
  }
  std::vector<TensorDecl> tensors;
  for (const nlohmann::json& entry : list) {
    ASSIGN_OR_RETURN(TensorDecl tensor,
                     DeclareTensor(entry[0].get<std::string>(),
                                   entry[1].get<std::vector<int64_t>>(),
                                   entry[2].get<std::string>()));
    tensors.push_back(std::move(tensor));
  }
  return ModelOfTensors(std::move(tensors));
}

std::string ModelJson(const ModelConfig& model) {
  return model.named_tensors ? TensorListJson(*model.named_tensors)
                             : HfConfigJson(model);
}

bool IsTensorList(absl::string_view model_json) {
  return absl::StartsWith(model_json, "[[");
}

absl::StatusOr<ModelConfig> ParseModelJson(const std::string& name,
                                           absl::string_view text) {
  return IsTensorList(text) ? ParseTensorList(text) : ParseHfConfig(name, text);
}

absl::Status CheckWorkerTensors(const ModelConfig& run, absl::string_view list,
                                absl::string_view trainer) {
  if (run.transformers.has_value() != (trainer == kTransformersTrainer)) {
    return absl::FailedPreconditionError(
        absl::StrCat("this run is ", run.transformers ? "" : "not ",
                     "for the trainer transformers; join it with ",
                     run.transformers    ? kTransformersCommand
                     : run.named_tensors ? "its own Python script"
                                         : "diloco-worker run",
                     ", as `dilococtl invite` shows"));
  }
  if (!run.named_tensors) {
    if (list.empty()) return absl::OkStatus();
    return absl::FailedPreconditionError(
        "this run is for the built-in trainer; Python workers need a run whose "
        "model.from is a file from diloco.save_initial");
  }
  if (list.empty()) {
    return absl::FailedPreconditionError(
        "this run's model.from is a safetensors file, which has no "
        "architecture for the built-in trainer; join it from Python with "
        "diloco.Worker");
  }
  ASSIGN_OR_RETURN(const ModelConfig worker, ParseTensorList(list));
  return CompareTensors(
      *run.named_tensors, *worker.named_tensors,
      run.transformers
          ? "install the version of transformers that config init used"
          : "build and freeze the model as for diloco.save_initial");
}

absl::Status CheckFrozenTensors(absl::string_view run, absl::string_view list) {
  if (run.empty()) return absl::OkStatus();
  RETURN_IF_ERROR(CheckJsonText(run));
  const auto ours = nlohmann::json::parse(run, nullptr, false);
  const auto entries = nlohmann::json::parse(list, nullptr, false);
  if (!ours.is_object() || !entries.is_array() || entries.empty()) {
    return absl::OkStatus();
  }
  const nlohmann::json& theirs = entries.back();
  std::vector<std::string> different;
  for (const auto& entry : ours.items()) {
    const auto other = theirs.find(entry.key());
    if (other != theirs.end() && ChecksumsDiffer(entry.value(), *other)) {
      different.push_back(Printable(entry.key()));
    }
  }
  if (different.empty()) return absl::OkStatus();
  return absl::FailedPreconditionError(absl::StrCat(
      "this worker's frozen weights are not those that diloco.save_initial "
      "saw; load the same base model, or name them in exclude= if they are "
      "meant to differ",
      DifferenceLine("different", different)));
}

}  // namespace diloco
