// Checks the objects of a run in a store against its journal. The check changes
// nothing, and a run that passes can be started.
#ifndef COORDINATOR_OFFLINE_IN_STORE_STORE_VERIFY_H_
#define COORDINATOR_OFFLINE_IN_STORE_STORE_VERIFY_H_

#include <cstdint>
#include <functional>
#include <optional>
#include <vector>

#include "absl/status/statusor.h"
#include "common/bucket/bucket.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/offline/verify.h"
#include "coordinator/remote/mirror.h"

namespace diloco {

struct StoreVerdict {
  bool good = true;
  // Whether every problem concerns only older versions.
  bool can_continue = true;
  // The newest version that a rollback can return to.
  std::optional<uint64_t> intact_version;
};

// Reads every retained version and accepted update, and reports each finding as
// it comes. It is safe while a coordinator runs. An outage of the store is an
// error, and no finding.
absl::StatusOr<StoreVerdict> VerifyStore(
    Mirror& mirror, const std::function<void(const Finding&)>& report);

// Like VerifyStore, for the objects of a backup, which has no updates.
absl::StatusOr<StoreVerdict> VerifyVersions(
    const RunArchive& archive, Bucket& bucket,
    const std::function<void(const Finding&)>& report);

// Whether a leader has committed anything since `archive` was read from the
// mirror. It brings the mirror up to date.
absl::StatusOr<bool> HasAdvanced(Mirror& mirror, const RunArchive& archive);

// Returns the models that the journal promises and `restorable` lacks, except
// for those that `prune` has deleted from `bucket`.
absl::StatusOr<std::vector<KeptModel>> LostModels(const State& state,
                                                  const Restorable& restorable,
                                                  Bucket& bucket);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_IN_STORE_STORE_VERIFY_H_
