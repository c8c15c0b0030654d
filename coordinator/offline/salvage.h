// Finds the model with which a run continues when the end of its journal is
// lost. `dilococtl restore --accept-loss` and `dilococtl verify` use it.
#ifndef COORDINATOR_OFFLINE_SALVAGE_H_
#define COORDINATOR_OFFLINE_SALVAGE_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "coordinator/offline/run_archive.h"

namespace diloco {

// Returns the models of one round that the archive's files can rebuild, newest
// first.
std::vector<ModelVersion> SalvageableModels(const RunArchive& archive);

// A model from behind the end of the journal, whose files have no digest there.
struct LaterModel {
  // The number of outer steps since the journal's newest model.
  uint64_t steps = 0;
  // The outer state of a fragment is at most this many steps older.
  uint64_t outer_state_lag = 0;
  // The model's snapshots, under the numbers of the journal's newest model.
  std::vector<LineageStarted::Fragment> fragments = {};
};
// The last resort: builds one model from the snapshots and changes in the
// directory `damaged`, and writes it into the archive's directory. NOT_FOUND if
// those files do not bring all fragments to the same round.
absl::StatusOr<LaterModel> SalvageLaterModel(RunArchive& archive,
                                             const std::string& damaged);

// Releases up to 0.8.0 salvaged each fragment alone. Returns a description if
// the run descends from a model that they joined from distant rounds, or "".
absl::StatusOr<std::string> DescribeMixedSalvage(const RunArchive& archive);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_SALVAGE_H_
