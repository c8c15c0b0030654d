#include "coordinator/service/access_service.h"

#include <type_traits>

#include "common/corpus/recipe.h"
#include "common/model/transformers_model.h"
#include "common/rpc/channel.h"
#include "nlohmann/json.hpp"

namespace diloco {
namespace {

constexpr uint64_t kLongestInvitationSeconds = 365ull * 24 * 3600;
constexpr size_t kProbeRequest = kSmallRequest + kMaxChunkBytes;
constexpr size_t kMostProbes = 64;

absl::Status NeedsTls() {
  return absl::FailedPreconditionError(
      "this run is in plain text; add `security: {tls: auto}` to its "
      "run file and restart the coordinator");
}

v1::CertificateReply CertificateReplyOf(const AccessControl& access,
                                        const std::string& certificate) {
  v1::CertificateReply reply;
  reply.set_certificate(certificate);
  reply.set_unix_ms(absl::ToUnixMillis(access.now()));
  return reply;
}

void FillEntry(const std::string& name, const std::string& role,
               const char* state, int64_t expires,
               v1::IdentityList::Entry* entry) {
  entry->set_name(name);
  entry->set_role(role);
  entry->set_state(state);
  if (expires != 0) entry->set_expires(UtcText(absl::FromUnixSeconds(expires)));
}

absl::StatusOr<v1::CertificateReply> Serve(AccessControl& access,
                                           const Gate& gate,
                                           const v1::EnrolRequest& request) {
  const absl::StatusOr<std::string> certificate =
      access.Enrol(request.secret(), request.signing_request(), request.name(),
                   request.expected_name());
  RETURN_IF_ERROR(gate.Audited(certificate.status()));
  ASSIGN_OR_RETURN(const CertificateInfo issued,
                   InspectCertificate(*certificate));
  access.audit().Allowed({"Enrol", gate.peer(), issued.name, issued.role});
  return CertificateReplyOf(access, *certificate);
}

absl::StatusOr<v1::CertificateReply> Serve(AccessControl& access,
                                           const Gate& gate,
                                           const v1::RenewRequest&) {
  ASSIGN_OR_RETURN(const std::string certificate, access.Renew(gate.caller()));
  return CertificateReplyOf(access, certificate);
}

absl::StatusOr<v1::InviteReply> Serve(AccessControl& access, const Gate&,
                                      const v1::InviteRequest& request) {
  if (request.valid_seconds() < 1 ||
      request.valid_seconds() > kLongestInvitationSeconds) {
    return absl::InvalidArgumentError(
        "--expires: expected one second to one year");
  }
  const absl::Time expires =
      access.now() + absl::Seconds(request.valid_seconds());
  ASSIGN_OR_RETURN(const JoinToken token,
                   access.Invite({.name = request.name(),
                                  .role = request.role(),
                                  .uses = request.uses(),
                                  .expires = absl::ToUnixSeconds(expires),
                                  .replaces = request.replace()},
                                 request.address()));
  v1::InviteReply reply;
  reply.set_token(EncodeToken(token));
  reply.set_address(token.address);
  reply.set_expires(UtcText(expires));
  return reply;
}

absl::StatusOr<v1::IdentityList> Serve(AccessControl& access, const Gate&,
                                       const v1::RevokeRequest& request) {
  ASSIGN_OR_RETURN(const auto names, access.Revoke(request.name()));
  v1::IdentityList list;
  for (const std::string& name : names) {
    FillEntry(name, access.registry()->identities.at(name).role, "revoked", 0,
              list.add_identities());
  }
  return list;
}

absl::StatusOr<v1::IdentityList> Serve(AccessControl& access, const Gate&,
                                       const v1::ConfirmRequest& request) {
  if (request.name().empty() != request.all())
    return absl::InvalidArgumentError("confirm needs either NAME or --all");
  ASSIGN_OR_RETURN(const auto names, access.Confirm(request.name()));
  v1::IdentityList list;
  for (const std::string& name : names)
    FillEntry(name, "", "confirmed", 0, list.add_identities());
  return list;
}

absl::StatusOr<v1::IdentityList> Serve(AccessControl& access, const Gate&,
                                       const v1::ListIdentitiesRequest&) {
  const Registry registry = access.RegistryWithCallers();
  const int64_t now = absl::ToUnixSeconds(access.now());
  v1::IdentityList list;
  for (const auto& [name, identity] : registry.identities) {
    const char* state = identity.unconfirmed ? "waiting" : "enrolled";
    if (identity.expires < now) state = "expired";
    FillEntry(name, identity.role, identity.revoked ? "revoked" : state,
              identity.expires, list.add_identities());
  }
  for (const auto& [hash, open] : registry.invitations) {
    if (!open.IsOpen(now)) continue;
    FillEntry(open.name, open.role, open.unconfirmed ? "waiting" : "invited",
              open.expires, list.add_identities());
  }
  return list;
}

std::string PythonCommand(const CoordinatorOptions& run) {
  const auto plan =
      nlohmann::json::parse(run.plan_json, nullptr, /*allow_exceptions=*/false);
  return plan.contains("command") && plan["command"].is_string()
             ? plan["command"].get<std::string>()
             : "python train.py";
}

void AddAdvice(const CoordinatorOptions&, google::protobuf::Message*) {}

void AddAdvice(const CoordinatorOptions& run, v1::InviteReply* reply) {
  std::string data = " --shard 'data/train-*.bin'";
  if (run.policy.files != nullptr) {
    data = run.policy.text ? "" : " --data-dir data";
  } else if (run.eval_content != nullptr ||  // The run has eval.text.
             (run.policy.eval_every == 0 && !run.tokenizer_files.empty())) {
    data = " --text corpus";
  }
  const ModelConfig& model = run.settings.model;
  const std::string program =
      model.transformers ? kTransformersCommand : "diloco-worker run";
  reply->set_worker_command(model.HasOwnLoop()
                                ? PythonCommand(run)
                                : program + data + " --ranks auto");
}

}  // namespace

template <typename Request, typename Response>
grpc::ServerUnaryReactor* AccessService::Handle(
    grpc::CallbackServerContext* context, const char* method,
    const Request& request, Response* response) {
  return HandleUnary(
      context_, *context, method, request, kSmallRequest,
      [&](const std::shared_ptr<UnaryCall>& call) -> absl::Status {
        AccessControl* const access = context_.access;
        if (access == nullptr) return NeedsTls();
        const Gate gate(access, *context, method);
        // A stranger costs one hash, and no place in the queue.
        if constexpr (std::is_same_v<Request, v1::EnrolRequest>) {
          RETURN_IF_ERROR(gate.Audited(access->CheckSecret(request.secret())));
        }
        const Done<Response> done =
            Answer<Response>(call, [this, response](const Response& reply) {
              *response = reply;
              AddAdvice(context_.coordinator->options(), response);
            });
        return signer_.Run([access, gate, request, done] {
          // The caller may have been revoked while it waited.
          const absl::Status admitted = gate.Admit();
          if (!admitted.ok()) return done(admitted);
          done(Serve(*access, gate, request));
        });
      });
}

grpc::ServerUnaryReactor* AccessService::Enrol(
    grpc::CallbackServerContext* context, const v1::EnrolRequest* request,
    v1::CertificateReply* response) {
  return Handle(context, "Enrol", *request, response);
}

grpc::ServerUnaryReactor* AccessService::Renew(
    grpc::CallbackServerContext* context, const v1::RenewRequest* request,
    v1::CertificateReply* response) {
  return Handle(context, "Renew", *request, response);
}

grpc::ServerUnaryReactor* AccessService::Invite(
    grpc::CallbackServerContext* context, const v1::InviteRequest* request,
    v1::InviteReply* response) {
  return Handle(context, "Invite", *request, response);
}

grpc::ServerUnaryReactor* AccessService::Revoke(
    grpc::CallbackServerContext* context, const v1::RevokeRequest* request,
    v1::IdentityList* response) {
  return Handle(context, "Revoke", *request, response);
}

grpc::ServerUnaryReactor* AccessService::Confirm(
    grpc::CallbackServerContext* context, const v1::ConfirmRequest* request,
    v1::IdentityList* response) {
  return Handle(context, "Confirm", *request, response);
}

grpc::ServerUnaryReactor* AccessService::ListIdentities(
    grpc::CallbackServerContext* context,
    const v1::ListIdentitiesRequest* request, v1::IdentityList* response) {
  return Handle(context, "ListIdentities", *request, response);
}

grpc::ServerUnaryReactor* AccessService::Probe(
    grpc::CallbackServerContext* context, const v1::ProbeRequest* request,
    v1::ProbeReply* response) {
  return HandleUnary(context_, *context, "Probe", *request, kProbeRequest,
                     [&](const std::shared_ptr<UnaryCall>& call) {
                       return AnswerProbe(call, context->peer(), *request,
                                          response);
                     });
}

grpc::ServerUnaryReactor* AccessService::ProbeWithToken(
    grpc::CallbackServerContext* context, const v1::ProbeRequest* request,
    v1::ProbeReply* response) {
  const char* const method = "ProbeWithToken";
  return HandleUnary(
      context_, *context, method, *request, kProbeRequest,
      [&](const std::shared_ptr<UnaryCall>& call) -> absl::Status {
        if (context_.access == nullptr) return NeedsTls();
        const auto open = context_.access->OpenInvitation(request->secret());
        RETURN_IF_ERROR(
            Gate(context_.access, *context, method).Audited(open.status()));
        FillEntry(open->name, open->role, "invited", open->expires,
                  response->mutable_invitation());
        if (request->store() && open->role != "worker") {
          return absl::PermissionDeniedError(
              "only a worker's token may try the store");
        }
        return AnswerProbe(call, context->peer(), *request, response);
      });
}

absl::Status AccessService::AnswerProbe(const std::shared_ptr<UnaryCall>& call,
                                        const std::string& peer,
                                        const v1::ProbeRequest& request,
                                        v1::ProbeReply* response) {
  if (request.reply_bytes() > kMaxChunkBytes) {
    return absl::InvalidArgumentError(
        absl::StrCat("reply_bytes: the limit is ", kMaxChunkBytes));
  }
  {
    MutexLock lock(&mu_);
    std::erase_if(probes_, [](const auto& probe) { return probe.expired(); });
    if (probes_.size() >= kMostProbes || !quota_->LendTo(peer)) {
      return absl::ResourceExhaustedError(
          "too many others are measuring their links; try again");
    }
    probes_.push_back(call);
  }
  if (request.store()) {
    const auto locations = std::make_shared<std::string>();
    const auto answer = Answer<StoreTrial>(
        call, [response, locations](const StoreTrial& trial) {
          response->set_text_locations(*locations);
          if (trial.download.url.empty()) return;
          v1::ProbeReply::StoreTrial* const out = response->mutable_store();
          out->set_download_url(trial.download.url);
          out->set_download_bytes(trial.download.bytes);
          out->set_download_digest(trial.download.digest.ToBytes());
          out->set_upload_url(trial.upload_url);
          out->set_upload_bytes(trial.upload_bytes);
        });
    return context_.disk->Run(
        [answer, locations, coordinator = context_.coordinator] {
          *locations = coordinator->ReadText("", {kLocationsName}).value_or("");
          answer(coordinator->OfferStoreTrial());
        });
  }
  call->Finish([&] {
    response->set_unix_ms(absl::ToUnixMillis(Clock::Real()->WallTime()));
    response->mutable_padding()->resize(request.reply_bytes());
    return absl::OkStatus();
  });
  return absl::OkStatus();
}

}  // namespace diloco
