// Invitations and certificates over gRPC.
#ifndef COORDINATOR_SERVICE_ACCESS_SERVICE_H_
#define COORDINATOR_SERVICE_ACCESS_SERVICE_H_

#include <memory>
#include <vector>

#include "common/rpc/buffer_quota.h"
#include "coordinator/service/handler.h"
#include "diloco/v1/access.grpc.pb.h"

namespace diloco {

class AccessService final : public v1::Access::CallbackService {
 public:
  AccessService(ServiceContext context, BufferQuota* quota)
      : context_(std::move(context)), quota_(quota) {}

  grpc::ServerUnaryReactor* Enrol(grpc::CallbackServerContext* context,
                                  const v1::EnrolRequest* request,
                                  v1::CertificateReply* response) override;
  grpc::ServerUnaryReactor* Renew(grpc::CallbackServerContext* context,
                                  const v1::RenewRequest* request,
                                  v1::CertificateReply* response) override;
  grpc::ServerUnaryReactor* Invite(grpc::CallbackServerContext* context,
                                   const v1::InviteRequest* request,
                                   v1::InviteReply* response) override;
  grpc::ServerUnaryReactor* Revoke(grpc::CallbackServerContext* context,
                                   const v1::RevokeRequest* request,
                                   v1::IdentityList* response) override;
  grpc::ServerUnaryReactor* Confirm(grpc::CallbackServerContext* context,
                                    const v1::ConfirmRequest* request,
                                    v1::IdentityList* response) override;
  grpc::ServerUnaryReactor* ListIdentities(
      grpc::CallbackServerContext* context,
      const v1::ListIdentitiesRequest* request,
      v1::IdentityList* response) override;
  grpc::ServerUnaryReactor* Probe(grpc::CallbackServerContext* context,
                                  const v1::ProbeRequest* request,
                                  v1::ProbeReply* response) override;
  grpc::ServerUnaryReactor* ProbeWithToken(grpc::CallbackServerContext* context,
                                           const v1::ProbeRequest* request,
                                           v1::ProbeReply* response) override;

 private:
  template <typename Request, typename Response>
  grpc::ServerUnaryReactor* Handle(grpc::CallbackServerContext* context,
                                   const char* method, const Request& request,
                                   Response* response);

  absl::Status AnswerProbe(const std::shared_ptr<UnaryCall>& call,
                           const std::string& peer,
                           const v1::ProbeRequest& request,
                           v1::ProbeReply* response);

  const ServiceContext context_;
  BufferQuota* const quota_;
  Mutex mu_;
  // Each holds its reply in memory until the caller has read it.
  std::vector<std::weak_ptr<UnaryCall>> probes_ ABSL_GUARDED_BY(mu_);
  // Signing has its own thread, so that a crowd that enrols cannot delay
  // transfers.
  ThreadPool signer_{"access", 1, 1024};
};

}  // namespace diloco

#endif  // COORDINATOR_SERVICE_ACCESS_SERVICE_H_
