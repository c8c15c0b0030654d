// The coordinator as a process: from a run file to a listening daemon. Used by
// main.cc and by tests that want the whole thing in one process.
#ifndef COORDINATOR_SERVER_H_
#define COORDINATOR_SERVER_H_

#include <atomic>
#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/base/mutex.h"
#include "common/base/periodic_task.h"
#include "common/metrics/metrics.h"
#include "coordinator/access/access_control.h"
#include "coordinator/config/config.h"
#include "coordinator/export/exports.h"
#include "coordinator/monitor/monitor.h"
#include "coordinator/monitor/notifier.h"
#include "coordinator/process/control_port.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco {

struct StoreRun;

class CoordinatorServer {
 public:
  // Recovers or creates the run and listens. Finds out first whether it can
  // listen. The error names what and where. `accept_edits`: what was edited in
  // the run file of a run that exists is taken over. While the disk is full the
  // start of a run that exists waits, until a stop is requested. `store` leads
  // the run if it is in one, and outlives the server.
  static absl::StatusOr<std::unique_ptr<CoordinatorServer>> Start(
      const RunConfig& config, bool accept_edits = false,
      StoreRun* store = nullptr);
  ~CoordinatorServer();

  Coordinator* coordinator() { return coordinator_.get(); }
  // Asked to stop because another coordinator has gone on with the run.
  bool superseded() const { return superseded_; }
  void Shutdown(absl::Duration grace);

 private:
  CoordinatorServer() = default;
  void Notify();

  MetricsRegistry metrics_;
  RunMonitor monitor_{&metrics_};
  std::atomic<bool> superseded_ = false;
  std::unique_ptr<Coordinator> coordinator_;
  // What /readyz says.
  std::string NotReady() const;
  // What /leaderz says.
  std::string NotLeading() const;
  // Returns how this machine holds up a run in a store, or "" if it does not.
  std::string OwnTrouble(const RunConfig& config) const;

  // coordinator_ once everything listens; read by http_'s thread.
  std::atomic<const Coordinator*> serving_{nullptr};
  mutable Mutex mu_;
  std::string start_waits_ ABSL_GUARDED_BY(mu_);  // Why; empty: it does not.
  std::unique_ptr<Exports> exports_;              // Null without export.every.
  std::unique_ptr<AccessControl> access_;         // Null in plain text.
  std::unique_ptr<ControlPort> port_;
  std::unique_ptr<MetricsServer> http_;
  // Both null without notify.url.
  std::unique_ptr<Notifier> notifier_;
  std::unique_ptr<PeriodicTask> notifying_;
  std::unique_ptr<PeriodicTask> self_check_;  // This is null without a store.
};

}  // namespace diloco

#endif  // COORDINATOR_SERVER_H_
