#include "coordinator/process/control_port.h"

#include <utility>

#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/access/access_control.h"
#include "coordinator/remote/leadership.h"

namespace diloco {
namespace {

constexpr absl::Duration kLookEvery = absl::Milliseconds(250);
constexpr absl::Duration kReloadEvery = absl::Seconds(2);

}  // namespace

absl::StatusOr<std::unique_ptr<ControlPort>> ControlPort::Open(
    Coordinator* coordinator, const std::string& address,
    AccessControl* access) {
  std::unique_ptr<ControlPort> port(new ControlPort);
  ASSIGN_OR_RETURN(port->grpc_,
                   GrpcServer::Start(coordinator, address, access));
  const Leadership* const store = coordinator->options().store;
  if (access == nullptr && store == nullptr) return port;
  port->task_ = std::make_unique<PeriodicTask>(
      kLookEvery, [self = port.get(), access, store] {
        if (store != nullptr) self->FollowLeadership(*store);
        if (access != nullptr && self->open_) self->FollowCertificate(*access);
      });
  return port;
}

void ControlPort::FollowCertificate(AccessControl& access) {
  const Instant now = Clock::Real()->Now();
  if (now < reload_at_) return;
  reload_at_ = now + kReloadEvery;
  if (access.ReloadServer()) grpc_->RefreshCertificate();
}

void ControlPort::FollowLeadership(const Leadership& leadership) {
  const bool cut_off = leadership.IsCutOff();
  if (cut_off && open_.exchange(false)) {
    DILOCO_LOG(ERROR) << "closing the control port until the store answers, "
                         "because another coordinator may have taken over";
    grpc_->Shutdown(absl::ZeroDuration());
  } else if (!cut_off && !open_) {
    const absl::Status status = grpc_->Reopen();
    open_ = status.ok();
    if (std::exchange(reopened_, status) != status && !status.ok()) {
      DILOCO_LOG(ERROR) << "failed to open the control port; retrying error=\""
                        << status.message() << "\"";
    }
    if (open_) {
      DILOCO_LOG(INFO) << "still the leader; the control port is open again";
    }
  }
}

void ControlPort::Shutdown(absl::Duration grace) {
  task_.reset();
  open_ = false;
  grpc_->Shutdown(grace);
}

}  // namespace diloco
