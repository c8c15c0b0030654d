#include "common/model/fragments.h"

#include <algorithm>
#include <functional>
#include <map>
#include <numeric>
#include <optional>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

absl::Status OutOfRange(const Fragmentation& of, int64_t least, int64_t most,
                        absl::string_view why) {
  return absl::InvalidArgumentError(absl::StrCat(
      "the pattern ", FragmentPatternName(of.pattern), " cannot make ",
      of.count, " fragments of this model: ", why, "; expected ",
      least == most ? absl::StrCat(least)
                    : absl::StrCat("from ", least, " to ", most)));
}

// Numbers the layers in the order of their first tensors.
class LayerIndex {
 public:
  explicit LayerIndex(const std::vector<TensorDecl>& tensors) {
    for (const TensorDecl& tensor : tensors) {
      const std::string prefix = PrefixOf(tensor.name);
      if (!prefix.empty()) numbers_.emplace(prefix, size());
    }
  }

  int64_t size() const { return std::ssize(numbers_); }
  std::optional<int64_t> Of(const std::string& name) const {
    const auto found = numbers_.find(PrefixOf(name));
    if (found == numbers_.end()) return std::nullopt;
    return found->second;
  }

 private:
  // Of "model.layers.7.mlp.up_proj.weight": "model.layers.7.".
  static std::string PrefixOf(const std::string& name) {
    std::string prefix;
    for (absl::string_view part : absl::StrSplit(name, '.')) {
      absl::StrAppend(&prefix, part, ".");
      if (uint64_t number = 0; absl::SimpleAtoi(part, &number)) return prefix;
    }
    return "";
  }

  std::map<std::string, int64_t> numbers_;
};

absl::Status AssignSequential(const Fragmentation& of,
                              std::vector<TensorDecl>& tensors) {
  const LayerIndex index(tensors);
  const int64_t layers = index.size();
  if (of.count > layers) {
    return OutOfRange(of, 1, layers,
                      absl::StrCat("it has ", layers, " layers"));
  }
  for (TensorDecl& tensor : tensors) {
    const std::optional<int64_t> layer = index.Of(tensor.name);
    if (layer.has_value()) {
      tensor.fragment = static_cast<int>(*layer * of.count / layers);
    } else {
      tensor.fragment = tensor.tensor_class == TensorClass::kEmbedding
                            ? 0
                            : static_cast<int>(of.count) - 1;
    }
  }
  return absl::OkStatus();
}

absl::Status AssignStrided(const Fragmentation& of,
                           std::vector<TensorDecl>& tensors) {
  const LayerIndex index(tensors);
  const int64_t layers = index.size();
  if (of.count < 2 || of.count > layers + 1) {
    return OutOfRange(of, 2, layers + 1,
                      absl::StrCat("it has ", layers,
                                   " layers, and embedding, head and final "
                                   "norm have a fragment of their own"));
  }
  const int own = static_cast<int>(of.count) - 1;
  for (TensorDecl& tensor : tensors) {
    const std::optional<int64_t> layer = index.Of(tensor.name);
    tensor.fragment = layer.has_value() ? static_cast<int>(*layer % own) : own;
  }
  return absl::OkStatus();
}

absl::Status AssignBalanced(const Fragmentation& of,
                            std::vector<TensorDecl>& tensors) {
  if (of.count > tensors.size()) {
    return OutOfRange(of, 1, static_cast<int64_t>(tensors.size()),
                      absl::StrCat("it has ", tensors.size(), " tensors"));
  }
  // As they lie in the buffer: a small tensor takes a whole block.
  RETURN_IF_ERROR(BuildLayout(tensors, 1).status());
  const auto size = [&](size_t i) {
    const std::vector<int64_t>& shape = tensors[i].shape;
    const int64_t elements = std::accumulate(shape.begin(), shape.end(),
                                             int64_t{1}, std::multiplies<>());
    return (elements + kAlignElements - 1) / kAlignElements;
  };
  std::vector<size_t> order(tensors.size());
  std::iota(order.begin(), order.end(), size_t{0});
  std::stable_sort(order.begin(), order.end(),
                   [&](size_t a, size_t b) { return size(a) > size(b); });
  std::vector<int64_t> filled(of.count, 0);
  for (const size_t i : order) {
    const auto least = std::min_element(filled.begin(), filled.end());
    tensors[i].fragment = static_cast<int>(least - filled.begin());
    *least += size(i);
  }
  if (of.pattern != FragmentPattern::kAscending) return absl::OkStatus();
  // Parts travel in order, so no other result queues behind the largest part.
  std::vector<int> by_size(of.count);
  std::iota(by_size.begin(), by_size.end(), 0);
  std::ranges::stable_sort(by_size, {}, [&](int f) { return filled[f]; });
  std::vector<int> place(of.count);
  for (int i = 0; i < std::ssize(by_size); ++i) place[by_size[i]] = i;
  for (TensorDecl& tensor : tensors) tensor.fragment = place[tensor.fragment];
  return absl::OkStatus();
}

absl::Status AssignBuffersApart(const Fragmentation& of,
                                std::vector<TensorDecl>& tensors) {
  const auto is_buffer = [](const TensorDecl& tensor) {
    return tensor.tensor_class == TensorClass::kBuffer;
  };
  std::vector<TensorDecl> trained = tensors;
  if (std::erase_if(trained, is_buffer) == 0) {
    return absl::InvalidArgumentError(
        "the pattern buffers_apart needs a model with buffers; use balanced");
  }
  if (of.count < 2 || of.count > trained.size() + 1) {
    return OutOfRange(of, 2, std::ssize(trained) + 1,
                      "its buffers have a fragment of their own");
  }
  RETURN_IF_ERROR(AssignBalanced({of.pattern, of.count - 1, {}}, trained));
  auto next = trained.begin();
  for (TensorDecl& tensor : tensors) {
    tensor.fragment =
        is_buffer(tensor) ? static_cast<int>(of.count) - 1 : next++->fragment;
  }
  return absl::OkStatus();
}

bool Matches(absl::string_view pattern, absl::string_view name) {
  // Where the last "*" stood, and how much of the name it has taken.
  size_t star = absl::string_view::npos;
  size_t taken = 0;
  size_t p = 0;
  size_t n = 0;
  while (n < name.size()) {
    if (p < pattern.size() && pattern[p] == '*') {
      star = p++;
      taken = n;
    } else if (p < pattern.size() && pattern[p] == name[n]) {
      ++p;
      ++n;
    } else if (star != absl::string_view::npos) {
      p = star + 1;
      n = ++taken;
    } else {
      return false;
    }
  }
  while (p < pattern.size() && pattern[p] == '*') ++p;
  return p == pattern.size();
}

absl::Status AssignByName(const Fragmentation& of,
                          std::vector<TensorDecl>& tensors) {
  if (of.count != of.names.size()) {
    return OutOfRange(of, static_cast<int64_t>(of.names.size()),
                      static_cast<int64_t>(of.names.size()),
                      "there is one list item for each fragment");
  }
  std::vector<bool> used(of.count, false);
  for (TensorDecl& tensor : tensors) {
    const auto item = std::find_if(
        of.names.begin(), of.names.end(), [&](const std::string& alternatives) {
          for (absl::string_view one : absl::StrSplit(alternatives, '|')) {
            if (Matches(one, tensor.name)) return true;
          }
          return false;
        });
    if (item == of.names.end()) {
      return absl::InvalidArgumentError(
          absl::StrCat("no pattern matches the tensor ", tensor.name,
                       "; add \"*\" at the end to match the rest"));
    }
    tensor.fragment = static_cast<int>(item - of.names.begin());
    used[tensor.fragment] = true;
  }
  for (size_t i = 0; i < used.size(); ++i) {
    if (used[i]) continue;
    return absl::InvalidArgumentError(absl::StrCat(
        "the pattern \"", of.names[i], "\" of fragment ", i,
        " matches no tensor, or only tensors that an earlier pattern matches"));
  }
  return absl::OkStatus();
}

}  // namespace

const char* FragmentPatternName(FragmentPattern pattern) {
  switch (pattern) {
    case FragmentPattern::kWhole:
      return "whole";
    case FragmentPattern::kSequential:
      return "sequential";
    case FragmentPattern::kStrided:
      return "strided";
    case FragmentPattern::kBalanced:
      return "balanced";
    case FragmentPattern::kNames:
      return "names";
    case FragmentPattern::kBuffersApart:
      return "buffers_apart";
    case FragmentPattern::kAscending:
      return "ascending";
  }
  return "unknown";
}

absl::StatusOr<std::vector<TensorDecl>> AssignFragments(
    std::vector<TensorDecl> tensors, const Fragmentation& fragmentation) {
  switch (fragmentation.pattern) {
    case FragmentPattern::kWhole:
      if (fragmentation.count != 1) {
        return OutOfRange(fragmentation, 1, 1, "whole is one fragment");
      }
      break;
    case FragmentPattern::kSequential:
      RETURN_IF_ERROR(AssignSequential(fragmentation, tensors));
      break;
    case FragmentPattern::kStrided:
      RETURN_IF_ERROR(AssignStrided(fragmentation, tensors));
      break;
    case FragmentPattern::kBalanced:
    case FragmentPattern::kAscending:
      RETURN_IF_ERROR(AssignBalanced(fragmentation, tensors));
      break;
    case FragmentPattern::kNames:
      RETURN_IF_ERROR(AssignByName(fragmentation, tensors));
      break;
    case FragmentPattern::kBuffersApart:
      RETURN_IF_ERROR(AssignBuffersApart(fragmentation, tensors));
      break;
  }
  return tensors;
}

int64_t CountLayers(const std::vector<TensorDecl>& tensors) {
  return LayerIndex(tensors).size();
}

absl::StatusOr<Layout> ModelLayout(const ModelConfig& model,
                                   const Fragmentation& fragmentation) {
  if (fragmentation.count == 0) {
    return absl::InvalidArgumentError("a run has at least one fragment");
  }
  ASSIGN_OR_RETURN(const std::vector<TensorDecl> tensors,
                   AssignFragments(ModelTensors(model), fragmentation));
  return BuildLayout(tensors, static_cast<int>(fragmentation.count));
}

uint32_t FirstDueStep(uint32_t fragment, uint32_t fragments,
                      uint32_t interval) {
  const uint32_t offset =
      static_cast<uint32_t>(uint64_t{fragment} * interval / fragments);
  return offset == 0 ? interval : offset;
}

}  // namespace diloco
