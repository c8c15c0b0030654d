#include "common/model/checkpoint_layout.h"

#include <algorithm>
#include <map>
#include <nlohmann/json.hpp>
#include <numeric>
#include <set>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/json_text.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"

namespace diloco {
namespace {

constexpr size_t kMaxCutRank = 16;

// A double cannot overflow, and it is exact for every size that fits memory.
double ElementCount(const std::vector<int64_t>& sizes) {
  return std::accumulate(sizes.begin(), sizes.end(), 1.0,
                         [](double product, int64_t size) {
                           return product * static_cast<double>(size);
                         });
}

bool IsCutShape(const std::vector<int64_t>& sizes) {
  return sizes.size() <= kMaxCutRank &&
         std::ranges::all_of(sizes, [](int64_t size) { return size > 0; });
}

bool StaysWithin(const std::vector<int64_t>& sizes,
                 const std::vector<int64_t>& walk, double elements) {
  if (walk.size() != sizes.size() + 1 || std::ranges::min(walk) < 0)
    return false;
  auto last = static_cast<double>(walk[0]);
  for (size_t i = 0; i < sizes.size(); ++i) {
    last +=
        static_cast<double>(sizes[i] - 1) * static_cast<double>(walk[i + 1]);
  }
  return last < elements;
}

void CopyCut(const TensorCut& cut, size_t axis, int64_t read, int64_t write,
             std::vector<float>& out) {
  const bool is_last = axis + 1 == cut.sizes.size();
  for (int64_t i = 0; i < cut.sizes[axis]; ++i) {
    const int64_t from = read + (i * cut.read[axis + 1]);
    const int64_t to = write + (i * cut.write[axis + 1]);
    if (is_last) {
      out[to] = cut.source[from];
    } else {
      CopyCut(cut, axis + 1, from, to, out);
    }
  }
}

// Turns the entries of a record into tensors. nlohmann's accessors throw if a
// key is missing or has another type, and PlanExportTensors catches that.
class ExportPlanner {
 public:
  ExportPlanner(std::span<const SafetensorsTensor> run, WeightType type)
      : run_(run), type_(type) {
    for (const SafetensorsTensor& tensor : run) {
      by_name_[tensor.name] = &tensor;
      run_values_ += static_cast<double>(tensor.values.size());
    }
  }

  absl::StatusOr<std::vector<ExportTensor>> Plan(const nlohmann::json& record) {
    if (record.at("format") != 1) {
      return absl::InvalidArgumentError(
          "its format is unknown; export with the release that wrote it");
    }
    const nlohmann::json& entries = record.at("tensors");
    std::vector<ExportTensor> tensors;
    for (const auto& [name, entry] : entries.items()) {
      ExportTensor& planned = tensors.emplace_back();
      RETURN_IF_ERROR(WithContext(Fill(entry, planned), Printable(name)));
      planned.tensor.name = name;
      const auto types = entry.value("fp32", std::vector<std::string>());
      planned.keeps_fp32 = planned.tensor.dtype.empty() &&
                           std::ranges::count(types, WeightTypeName(type_)) > 0;
    }
    for (const SafetensorsTensor& tensor : run_) {
      if (used_.contains(tensor.name)) continue;
      if (entries.contains(tensor.name)) {
        return absl::InvalidArgumentError(absl::StrCat(
            "two tensors would be called ", Printable(tensor.name)));
      }
      tensors.emplace_back().tensor = tensor;
    }
    return tensors;
  }

 private:
  absl::StatusOr<const SafetensorsTensor*> Source(const nlohmann::json& entry) {
    const auto name = entry.at("from").get<std::string>();
    const auto found = by_name_.find(name);
    if (found == by_name_.end()) {
      return absl::InvalidArgumentError(
          absl::StrCat("the run has no tensor ", Printable(name)));
    }
    used_.insert(name);
    return found->second;
  }

  absl::Status Fill(const nlohmann::json& entry, ExportTensor& planned) {
    if (entry.contains("from")) {
      ASSIGN_OR_RETURN(const SafetensorsTensor* source, Source(entry));
      planned.tensor = *source;
      return absl::OkStatus();
    }
    entry.at("shape").get_to(planned.tensor.shape);
    planned.literal = entry.value("values", std::vector<float>());
    const double elements = ElementCount(planned.tensor.shape);
    const auto listed = static_cast<double>(planned.literal.size());
    if (!IsCutShape(planned.tensor.shape) ||
        (listed > 0 ? elements != listed : elements > run_values_))
      return absl::InvalidArgumentError("its shape is impossible");
    if (listed > 0) return absl::OkStatus();
    for (const nlohmann::json& part : entry.at("parts")) {
      ASSIGN_OR_RETURN(const SafetensorsTensor* source, Source(part));
      TensorCut& cut = planned.cuts.emplace_back();
      cut.source = source->values;
      part.at("sizes").get_to(cut.sizes);
      part.at("read").get_to(cut.read);
      part.at("write").get_to(cut.write);
      if (cut.sizes.empty() || !IsCutShape(cut.sizes) ||
          ElementCount(cut.sizes) > elements ||
          !StaysWithin(cut.sizes, cut.write, elements) ||
          !StaysWithin(cut.sizes, cut.read,
                       static_cast<double>(cut.source.size()))) {
        return absl::InvalidArgumentError(absl::StrCat(
            "its part of ", Printable(source->name), " is out of range"));
      }
    }
    return planned.cuts.empty() ? absl::InvalidArgumentError("it has no parts")
                                : absl::OkStatus();
  }

  const std::span<const SafetensorsTensor> run_;
  const WeightType type_;
  std::map<std::string, const SafetensorsTensor*> by_name_;
  double run_values_ = 0;
  std::set<std::string> used_;
};

}  // namespace

absl::Span<const float> ExportTensor::Assemble(
    std::vector<float>& buffer) const {
  if (!literal.empty()) return literal;
  if (cuts.empty()) return tensor.values;
  const auto elements = static_cast<size_t>(ElementCount(tensor.shape));
  // Most experts are one stretch of their stack, and need no copy.
  const TensorCut& first = cuts[0];
  if (cuts.size() == 1 && std::cmp_equal(first.sizes[0], elements) &&
      first.read[1] == 1 && first.write[1] == 1)
    return first.source.subspan(first.read[0], elements);
  buffer.assign(elements, 0.0F);
  for (const TensorCut& cut : cuts)
    CopyCut(cut, 0, cut.read[0], cut.write[0], buffer);
  return buffer;
}

uint64_t ExportTensor::Bytes(WeightType type) const {
  if (!tensor.dtype.empty()) return tensor.bytes.size();
  const uint64_t elements =
      cuts.empty() ? literal.size() + tensor.values.size()
                   : static_cast<uint64_t>(ElementCount(tensor.shape));
  return elements * BytesOf(keeps_fp32 ? WeightType::kFp32 : type);
}

absl::StatusOr<std::vector<ExportTensor>> PlanExportTensors(
    absl::string_view record, std::span<const SafetensorsTensor> run,
    WeightType type) {
  if (record.empty()) record = R"({"format": 1, "tensors": {}})";
  absl::StatusOr<std::vector<ExportTensor>> tensors;
  RETURN_IF_ERROR(WithContext(CheckJsonText(record), kCheckpointLayoutFile));
  try {
    const auto root = nlohmann::json::parse(record.begin(), record.end());
    tensors = ExportPlanner(run, type).Plan(root);
  } catch (const nlohmann::json::exception& error) {
    tensors = absl::InvalidArgumentError(Printable(error.what()));
  }
  RETURN_IF_ERROR(WithContext(tensors.status(), kCheckpointLayoutFile));
  return tensors;
}

}  // namespace diloco
