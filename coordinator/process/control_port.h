// Manages the coordinator's gRPC port while it runs. The port switches to a
// renewed certificate. It also closes while the leader of a run in a store
// cannot tell whether it still leads, so that workers find the successor.
#ifndef COORDINATOR_PROCESS_CONTROL_PORT_H_
#define COORDINATOR_PROCESS_CONTROL_PORT_H_

#include <atomic>
#include <memory>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/base/clock.h"
#include "common/base/periodic_task.h"
#include "coordinator/service/grpc_server.h"

namespace diloco {

class ControlPort {
 public:
  // Open has the arguments and errors of GrpcServer::Start.
  static absl::StatusOr<std::unique_ptr<ControlPort>> Open(
      Coordinator* coordinator, const std::string& address,
      AccessControl* access);

  int port() const { return grpc_->port(); }
  // Any thread may call is_open.
  bool is_open() const { return open_; }
  // Closes the port permanently, as GrpcServer::Shutdown does.
  void Shutdown(absl::Duration grace);

 private:
  ControlPort() = default;
  void FollowCertificate(AccessControl& access);
  void FollowLeadership(const Leadership& leadership);

  std::unique_ptr<GrpcServer> grpc_;
  std::atomic<bool> open_ = true;
  // The time of the next reload, and the result of the last attempt to reopen
  // the port. Only the thread of `task_` uses them.
  Instant reload_at_;
  absl::Status reopened_;
  std::unique_ptr<PeriodicTask> task_;
};

}  // namespace diloco

#endif  // COORDINATOR_PROCESS_CONTROL_PORT_H_
