// Finds the models that a run's files can rebuild, by the names that people
// give them. Every command that takes or lists a version uses these functions.
#ifndef COORDINATOR_VERSIONS_WHOLE_MODELS_H_
#define COORDINATOR_VERSIONS_WHOLE_MODELS_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "coordinator/core/state.h"
#include "coordinator/store/version_store.h"

namespace diloco {

struct ModelName {
  enum Kind { kVersion, kRound, kBest };

  // NOLINTNEXTLINE(google-explicit-constructor): a number is a version.
  ModelName(uint64_t number = 0, Kind kind = kVersion)
      : number(number), kind(kind) {}
  // Accepts "48", "round:12" and "best".
  static absl::StatusOr<ModelName> Parse(absl::string_view text);
  std::string ToString() const;

  uint64_t number;
  Kind kind;
};

bool IsWhole(const ModelVersion& model, const Restorable& restorable);
// Returns the models that export, fork and rollback all accept, oldest first.
std::vector<ModelVersion> WholeModels(const VersionStore& versions,
                                      const Restorable& restorable);
// Returns the models that the run has promised to keep, and that are not whole.
std::vector<KeptModel> MissingModels(const State& state,
                                     const Restorable& restorable);

// Returns the named one of `models`, or NOT_FOUND with the nearest of them.
absl::StatusOr<ModelVersion> FindModel(const ModelName& name,
                                       const State& state,
                                       const std::vector<ModelVersion>& models);

// Returns a warning that names the nearest rounds among `models`, if `model`
// has only some parts of its last round. Otherwise it returns "".
std::string MidSyncWarning(const ModelVersion& model, const State& state,
                           std::vector<ModelVersion> models);

// Returns, for example, "0, 8, 16 to 21" for ascending versions, or "none".
std::string VersionRanges(const std::vector<uint64_t>& versions);
std::vector<uint64_t> VersionsOf(const std::vector<ModelVersion>& models);

}  // namespace diloco

#endif  // COORDINATOR_VERSIONS_WHOLE_MODELS_H_
