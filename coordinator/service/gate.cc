#include "coordinator/service/gate.h"

#include <grpc/grpc_security_constants.h>

#include "common/base/status_macros.h"
#include "common/security/session_tag.h"
#include "common/wire/protocol.h"
#include "coordinator/access/rules.h"

namespace diloco {
namespace {

std::string TextField(const google::protobuf::Message& message,
                      const char* name) {
  const auto* field = message.GetDescriptor()->FindFieldByName(name);
  return field == nullptr ? ""
                          : message.GetReflection()->GetString(message, field);
}

}  // namespace

Gate::Gate(AccessControl* access, const grpc::CallbackServerContext& call,
           const char* method)
    : access_(access), method_(method) {
  if (access == nullptr) return;
  peer_ = call.peer();
  connection_ = PeerOfUri(peer_);
  if (RuleOf(method).anonymous) return;
  const auto tls = call.auth_context();
  const auto presented =
      tls->FindPropertyValues(GRPC_X509_PEM_CERT_PROPERTY_NAME);
  caller_ =
      access->Identify(presented.empty() ? ""
                                         : std::string(presented[0].data(),
                                                       presented[0].size()));
}

absl::Status Gate::Admit() const {
  if (access_ == nullptr) return absl::OkStatus();
  if (RuleOf(method_).anonymous) {
    if (access_->connections().MayTryToken(connection_))
      return absl::OkStatus();
    return Audited(absl::ResourceExhaustedError(
        "too many refused tokens on this connection"));
  }
  RETURN_IF_ERROR(Audited(caller_.ok() ? access_->Authorise(*caller_, method_)
                                       : caller_.status()));
  access_->connections().Authenticated(connection_, caller_->name);
  return absl::OkStatus();
}

absl::Status Gate::Admit(const google::protobuf::Message& request) const {
  RETURN_IF_ERROR(Admit());
  if (!caller_.ok()) return absl::OkStatus();
  const std::string& name = caller_->name;
  const bool joins = absl::string_view(method_) == "Join";
  const std::string session = TextField(request, "session");
  if ((joins && TextField(request, "worker") != name) ||
      (!session.empty() && !IsSessionOf(session, name))) {
    return Audited(absl::PermissionDeniedError(
        "the certificate of " + name + " cannot act for another worker"));
  }
  // A worker's export may still be refused, so its handler audits it.
  const bool exports = absl::string_view(method_) == "DescribeExport" &&
                       RoleNamed(caller_->role) == kOperatorRole;
  if (joins || exports || RuleOf(method_).roles == kOperatorRole) {
    access_->audit().Allowed(
        {method_, peer_, name,
         joins ? "" : request.ShortDebugString().substr(0, 4096)});
  }
  return absl::OkStatus();
}

absl::Status Gate::Audited(absl::Status status) const {
  if (!status.ok()) {
    if (RuleOf(method_).anonymous)
      access_->connections().TokenRefused(connection_);
    access_->audit().Refused({method_, peer_, caller_.ok() ? caller_->name : "",
                              std::string(status.message())});
  }
  return status;
}

absl::Status CheckCallerProtocol(const grpc::CallbackServerContext& call,
                                 const char* method,
                                 const google::protobuf::Message& request) {
  if (absl::string_view(method) == "Join") return absl::OkStatus();
  const auto agent = call.client_metadata().find("user-agent");
  const uint32_t theirs = ProtocolOfUserAgent(
      agent == call.client_metadata().end()
          ? absl::string_view()
          : absl::string_view(agent->second.data(), agent->second.size()));
  absl::Status status =
      CheckProtocol(theirs, "the calling program", "the coordinator");
  if (status.ok()) return status;
  // A session outlasts an upgrade of the coordinator. This code makes its
  // worker join again, and the refusal of that join ends the worker.
  if (!TextField(request, "session").empty())
    return absl::UnauthenticatedError(status.message());
  // Only dilococtl makes these calls, and this code gives its exit code 4.
  if ((RuleOf(method).roles & kOperatorRole) != 0 &&
      (RuleOf(method).roles & kWorkerRole) == 0)
    return absl::UnimplementedError(status.message());
  return status;
}

}  // namespace diloco
