#include "coordinator/service/grpc_server.h"

#include <algorithm>
#include <atomic>
#include <optional>
#include <utility>

#include "common/base/executor.h"
#include "common/base/host_port.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/rpc/call_tracker.h"
#include "common/rpc/cut_connections.h"
#include "common/rpc/server.h"
#include "common/security/tls_probe.h"
#include "coordinator/service/access_service.h"
#include "coordinator/service/admin_service.h"
#include "coordinator/service/connection_sweeper.h"
#include "coordinator/service/handler.h"
#include "coordinator/service/worker_services.h"

namespace diloco {
namespace {

// File work of all streams; each has at most one task, so the queue's limit is
// one on streams.
constexpr int kDiskThreads = 4;
// With a store they mostly wait for its replies.
constexpr int kStoreThreads = 64;
constexpr size_t kMaxQueued = 16384;

// For connections to end by themselves once no call is left.
constexpr absl::Duration kGoAway = absl::Milliseconds(500);

std::string PlainTextWarning(const std::string& address) {
  if (IsLoopback(address)) return "";
  return "plain text on " + address +
         ": anyone who reaches it can read the model and control the run; set "
         "security.tls";
}

class GrpcServerImpl final : public GrpcServer {
 public:
  GrpcServerImpl(Coordinator* coordinator, AccessControl* access,
                 std::string warning)
      : quota_(std::make_shared<BufferQuota>(
            [this] { return order_.BufferBytes(); })),
        tracker_("diloco_coordinator", coordinator->options().metrics),
        api_(coordinator, &disk_, &text_, Clock::Real(),
             [this] { return order_.StreamsForUpload(); }),
        disk_("bulk",
              coordinator->tasks() == nullptr ? kDiskThreads : kStoreThreads,
              kMaxQueued),
        text_("text", kDiskThreads, kMaxQueued),
        context_{.coordinator = coordinator,
                 .api = &api_,
                 .tracker = &tracker_,
                 .disk = &disk_,
                 .order = &order_,
                 .downloads = &downloads_,
                 .before_download = [this] { bbr_.RestartAt(port_); },
                 .access = access,
                 .warning = std::move(warning)},
        workers_(MakeWorkerServices(context_)),
        admin_(context_),
        access_(context_, quota_.get()) {}
  ~GrpcServerImpl() override { Shutdown(absl::ZeroDuration()); }

  absl::Status Listen(const std::string& address) {
    const bool secure = context_.access != nullptr;
    const CertifiedKey tls =
        secure ? context_.access->server() : CertifiedKey();
    ASSIGN_OR_RETURN(
        server_, RpcServer::Start(address,
                                  {workers_[0].get(), workers_[1].get(),
                                   workers_[2].get(), &admin_, &access_},
                                  nullptr, secure ? &tls : nullptr, quota_));
    port_ = server_->port();
    address_ = address;
    if (secure) sweeper_.emplace(&context_.access->connections(), port());
    return absl::OkStatus();
  }

  absl::Status Reopen() override {
    tracker_.Resume();
    return Listen(ReplacePort(address_, port_));
  }

  int port() const override { return port_; }

  void RefreshCertificate() override {
    server_->UseCertificate(context_.access->server());
  }

  void Shutdown(absl::Duration grace) override {
    if (server_ == nullptr) return;
    sweeper_.reset();
    server_->SetNotServing();
    tracker_.StopAll(absl::UnavailableError(
        "the coordinator is stopping; try again, it may come back"));
    // gRPC's own grace is for connections: one that says nothing, not even to
    // a GOAWAY, would use it up.
    tracker_.WaitUntilIdle(grace);
    server_->Shutdown(std::min(grace, kGoAway));
  }

 private:
  WriteOrder order_;
  const std::shared_ptr<BufferQuota> quota_;
  CallTracker tracker_;
  DownloadBudget downloads_;
  IdleBbr bbr_;
  WorkerApi api_;  // It outlives the tasks of both pools.
  ThreadPool disk_;
  ThreadPool text_;
  const ServiceContext context_;
  const std::array<std::unique_ptr<grpc::Service>, 3> workers_;
  AdminService admin_;
  AccessService access_;
  std::string address_;
  std::atomic<int> port_ = 0;
  std::optional<ConnectionSweeper> sweeper_;
  std::unique_ptr<RpcServer> server_;  // First to go.
};

}  // namespace

absl::StatusOr<std::unique_ptr<GrpcServer>> GrpcServer::Start(
    Coordinator* coordinator, const std::string& address,
    AccessControl* access) {
  const std::string warning =
      access == nullptr ? PlainTextWarning(address) : "";
  if (!warning.empty()) {
    DILOCO_LOG(WARNING) << warning;
  }
  auto server = std::make_unique<GrpcServerImpl>(coordinator, access, warning);
  RETURN_IF_ERROR(server->Listen(address));
  return std::unique_ptr<GrpcServer>(std::move(server));
}

}  // namespace diloco
