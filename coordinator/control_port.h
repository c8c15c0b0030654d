// The coordinator's gRPC port over time. It follows a renewed certificate, and
// is closed while the leader of a store run cannot tell whether it still leads,
// so that its workers find the successor.
#ifndef COORDINATOR_CONTROL_PORT_H_
#define COORDINATOR_CONTROL_PORT_H_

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
  // Its arguments and errors are those of GrpcServer::Start.
  static absl::StatusOr<std::unique_ptr<ControlPort>> Open(
      Coordinator* coordinator, const std::string& address,
      AccessControl* access);

  int port() const { return grpc_->port(); }
  // Thread-safe.
  bool is_open() const { return open_; }
  // Closes it for good, as GrpcServer::Shutdown does.
  void Shutdown(absl::Duration grace);

 private:
  ControlPort() = default;
  void FollowCertificate(AccessControl& access);
  void FollowLeadership(const Leadership& leadership);

  std::unique_ptr<GrpcServer> grpc_;
  std::atomic<bool> open_ = true;
  // These two belong to the task.
  Instant reload_at_;
  absl::Status reopened_;
  std::unique_ptr<PeriodicTask> task_;
};

}  // namespace diloco

#endif  // COORDINATOR_CONTROL_PORT_H_
