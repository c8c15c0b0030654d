// A worker's identity: the lock on its scratch directory, and its membership in
// the run.
#ifndef WORKER_RUNTIME_JOIN_H_
#define WORKER_RUNTIME_JOIN_H_

#include <memory>
#include <optional>
#include <string>

#include "worker/runtime/session.h"
#include "worker/update/identity.h"

namespace diloco {

class RunMembership {
 public:
  explicit RunMembership(AgentSession& session) : s_(session) {}

  absl::Status OpenScratch();
  // The lineage that it last joined; empty if there is none.
  std::string lineage() const {
    return identity_.has_value() ? identity_->fencing.lineage : "";
  }
  // Sets the session's `joined`, and gives it a link that is not started yet.
  // `fresh` says that the steps since the last update are gone.
  absl::Status Join(const BatchSource& data, bool fresh);
  // Adopts a new epoch, and settings that were changed in mid-run.
  absl::Status Follow(const RunView& view);

 private:
  void PauseUnlessStopped(absl::Duration pause);
  void TakeOverSettings(const RunView& view);

  AgentSession& s_;
  std::unique_ptr<FileLock> lock_;
  std::optional<WorkerIdentity> identity_;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_JOIN_H_
