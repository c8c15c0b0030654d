// A process's connection to a run in a store: the bucket, its mirror, and the
// right to write.
#ifndef COORDINATOR_REMOTE_STORE_RUN_H_
#define COORDINATOR_REMOTE_STORE_RUN_H_

#include <memory>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "coordinator/remote/leadership.h"

namespace diloco {

struct StoreRun {
  // Brings `dir` up to date. It writes nothing to the store. An empty `run`
  // allows any.
  static absl::StatusOr<std::unique_ptr<StoreRun>> Open(
      const StoreLocation& location, const std::string& dir,
      const std::string& run, bool with_secrets = true);
  // Opens the run like Open, but for a coordinator. `dir` may then lack the
  // journal's early records, and what the store has lost is put back from it.
  static absl::StatusOr<std::unique_ptr<StoreRun>> OpenToServe(
      const StoreLocation& location, const std::string& dir,
      const std::string& run);

  // Makes a tool the run's leader. FAILED_PRECONDITION if a coordinator leads
  // the run.
  absl::Status LeadIfIdle();
  // Copies the settings, inputs, identities and encrypted keys that a successor
  // needs.
  absl::Status SaveFiles();

  std::unique_ptr<Bucket> bucket;
  std::unique_ptr<Mirror> mirror;
  std::unique_ptr<Leadership> leadership;
};

// Returns the kernel's id of this boot, or random bytes if it has none.
std::string BootId();

// The leader's `keep` settings, with which a standby compares its own.
inline constexpr char kKeepCopy[] = "keep.txt";
// The file that says how workers reach the leader (coordinator/reach.h).
inline constexpr char kReachCopy[] = "reach.txt";
// The one of those files that changes while a coordinator runs.
inline constexpr char kRegistryCopy[] = "security/registry.json";

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_STORE_RUN_H_
