#include "coordinator/versions/whole_models.h"

#include <algorithm>
#include <functional>
#include <iterator>

#include "absl/strings/ascii.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/strip.h"

namespace diloco {
namespace {

// A refusal must fit into the trailer of a gRPC reply.
constexpr size_t kLongestList = 400;

// `models` are in the order of `number`, and none has the `wanted` one.
std::string Nearest(const std::vector<ModelVersion>& models,
                    uint64_t ModelVersion::*number, uint64_t wanted,
                    ModelName::Kind kind) {
  const auto after = std::ranges::upper_bound(models, wanted, {}, number);
  std::vector<std::string> names;
  const auto add = [&](const ModelVersion& model) {
    names.push_back(
        ModelName(kind == ModelName::kRound ? model.round : model.version, kind)
            .ToString());
  };
  if (after != models.begin()) add(*std::prev(after));
  if (after != models.end()) add(*after);
  if (names.empty()) return "";
  return absl::StrCat("; the nearest ", names.size() > 1 ? "are " : "is ",
                      absl::StrJoin(names, " and "));
}

absl::StatusOr<ModelVersion> FindRound(uint64_t round,
                                       std::vector<ModelVersion> models) {
  std::erase_if(models, std::mem_fn(&ModelVersion::IsMidRound));
  const auto found = std::ranges::find(models, round, &ModelVersion::round);
  if (found != models.end()) return *found;
  return absl::NotFoundError(absl::StrCat(
      "no kept version completes round ", round,
      Nearest(models, &ModelVersion::round, round, ModelName::kRound)));
}

}  // namespace

absl::StatusOr<ModelName> ModelName::Parse(absl::string_view text) {
  if (text == "best") return ModelName(0, kBest);
  absl::string_view digits = text;
  ModelName name(0, absl::ConsumePrefix(&digits, "round:") ? kRound : kVersion);
  if (std::ranges::all_of(digits, absl::ascii_isdigit) &&
      absl::SimpleAtoi(digits, &name.number))
    return name;
  return absl::InvalidArgumentError(
      "expected a whole number, such as 12, or round:N or best");
}

std::string ModelName::ToString() const {
  if (kind == kBest) return "best";
  return absl::StrCat(kind == kRound ? "round:" : "", number);
}

bool IsWhole(const ModelVersion& model, const Restorable& restorable) {
  return std::ranges::equal(
      restorable, model.fragments,
      [](const std::set<uint64_t>& versions, uint64_t version) {
        return versions.contains(version);
      });
}

std::vector<ModelVersion> WholeModels(const VersionStore& versions,
                                      const Restorable& restorable) {
  std::vector<ModelVersion> models = versions.Models();
  std::erase_if(models, [&restorable](const ModelVersion& model) {
    return !IsWhole(model, restorable);
  });
  return models;
}

std::vector<KeptModel> MissingModels(const State& state,
                                     const Restorable& restorable) {
  std::vector<KeptModel> models = state.kept.Promised();
  std::erase_if(models, [&restorable](const KeptModel& kept) {
    return IsWhole(kept.model, restorable);
  });
  return models;
}

absl::StatusOr<ModelVersion> FindModel(
    const ModelName& name, const State& state,
    const std::vector<ModelVersion>& models) {
  if (name.kind == ModelName::kRound) return FindRound(name.number, models);
  uint64_t version = name.number;
  if (name.kind == ModelName::kBest) {
    if (!state.kept.best.has_value()) {
      return absl::NotFoundError(
          "no version has been evaluated since the run began or was rolled "
          "back, so none is the best");
    }
    version = state.kept.best->version;
  }
  const auto found = std::ranges::find(models, version, &ModelVersion::version);
  if (found != models.end()) return *found;
  if (version > ThetaVersion(state)) {
    return absl::NotFoundError(absl::StrCat("there is no version ", version,
                                            ": the newest is ",
                                            ThetaVersion(state)));
  }
  const std::string all = VersionRanges(VersionsOf(models));
  return absl::NotFoundError(absl::StrCat(
      "version ", version, " is no longer kept; ",
      all.size() > kLongestList ? "dilococtl inspect lists those that are"
                                : "these are: " + all,
      Nearest(models, &ModelVersion::version, version, ModelName::kVersion)));
}

std::string MidSyncWarning(const ModelVersion& model, const State& state,
                           std::vector<ModelVersion> models) {
  if (state.parts == 1 || !model.IsMidRound()) return "";
  std::erase_if(models, std::mem_fn(&ModelVersion::IsMidRound));
  return absl::StrCat("version ", model.version,
                      " is from the middle of a sync, and mixes two rounds. "
                      "Name a round's model as round:N",
                      Nearest(models, &ModelVersion::version, model.version,
                              ModelName::kRound));
}

std::string VersionRanges(const std::vector<uint64_t>& versions) {
  std::vector<std::string> ranges;
  for (size_t first = 0, last = 0; first < versions.size(); first = ++last) {
    while (last + 1 < versions.size() &&
           versions[last + 1] == versions[last] + 1)
      ++last;
    ranges.push_back(
        last == first ? absl::StrCat(versions[first])
                      : absl::StrCat(versions[first], " to ", versions[last]));
  }
  return ranges.empty() ? "none" : absl::StrJoin(ranges, ", ");
}

std::vector<uint64_t> VersionsOf(const std::vector<ModelVersion>& models) {
  std::vector<uint64_t> versions(models.size());
  std::ranges::transform(models, versions.begin(), &ModelVersion::version);
  return versions;
}

}  // namespace diloco
