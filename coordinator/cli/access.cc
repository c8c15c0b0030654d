#include "coordinator/cli/access.h"

#include <unistd.h>

#include <cstdlib>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/clock.h"
#include "common/base/environment.h"
#include "common/base/host_name.h"
#include "common/base/host_port.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/config/field_table.h"
#include "common/rpc/connection.h"
#include "common/rpc/enrolment.h"
#include "common/rpc/status_codec.h"
#include "common/rpc/tls.h"
#include "common/security/http_proxy.h"
#include "common/security/tls_probe.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/nearby_run.h"
#include "coordinator/cli/new_owner.h"
#include "diloco/v1/access.grpc.pb.h"

namespace diloco {
namespace {

std::string CredentialsDir(const Invocation& invocation) {
  const char* variable = std::getenv("DILOCO_CREDENTIALS");
  if (invocation.Has("credentials")) return invocation.Get("credentials");
  if (variable != nullptr) return variable;
  // The run in this directory is meant, unless another address is given.
  const std::optional<NearbyRun> run = FindNearbyRun(".");
  const std::string dir = run.has_value() && HasCredentials(run->credentials)
                              ? run->credentials
                              : "state/operator";
  const absl::StatusOr<Credentials> own = LoadCredentials(dir);
  if (!own.ok()) return "";
  const std::string& given = invocation.coordinator;
  const bool is_own = given == own->coordinator ||
                      (IsLoopback(given) && IsLoopback(own->coordinator) &&
                       PortOfAddress(given) == PortOfAddress(own->coordinator));
  return is_own || !invocation.Has("coordinator") ? dir : "";
}

template <typename Request, typename Response>
absl::StatusOr<Response> CallAccess(
    const Invocation& invocation,
    grpc::Status (v1::Access::Stub::*method)(grpc::ClientContext*,
                                             const Request&, Response*),
    const Request& request) {
  Connection connection(invocation.coordinator, ChannelKind::kControl);
  Response response;
  const absl::Status status = [&]() -> absl::Status {
    ASSIGN_OR_RETURN(const auto channel, connection.Get());
    v1::Access::Stub stub(channel);
    grpc::ClientContext context;
    SetTimeout(&context, kControlDeadline);
    return FromGrpcStatus((stub.*method)(&context, request, &response));
  }();
  RETURN_IF_ERROR(
      WithContext(ExplainTlsFailure(status, CredentialsInUse().get(),
                                    invocation.coordinator),
                  "coordinator " + invocation.coordinator));
  return response;
}

absl::Status PrintIdentities(const Invocation& invocation,
                             const absl::StatusOr<v1::IdentityList>& list) {
  RETURN_IF_ERROR(list.status());
  if (invocation.json) {
    absl::PrintF("%s\n", JsonLine(MessageToJson(*list)));
    return absl::OkStatus();
  }
  for (const auto& entry : list->identities()) {
    absl::PrintF("%s\n", Printable(absl::StrFormat(
                             "%-24s %-9s %-9s %s", entry.name(), entry.role(),
                             entry.state(), entry.expires())));
  }
  return absl::OkStatus();
}

absl::Status RunInvite(const Invocation& invocation) {
  uint64_t uses = 1;
  if (invocation.Has("uses")) {
    ASSIGN_OR_RETURN(uses, ParseCount("uses", invocation.Get("uses")));
  }
  absl::Duration valid = absl::Hours(24);
  const bool reusable = invocation.Has("reusable");
  if (reusable && (invocation.Has("uses") || invocation.Has("expires"))) {
    return absl::InvalidArgumentError(
        "--reusable replaces --uses and --expires; leave them out");
  }
  if (reusable) uses = kMostTokenUses;
  if (const std::string flag = reusable ? "reusable" : "expires";
      invocation.Has(flag)) {
    FieldTable table;
    table.Add(
        {.path = "expires",
         .value = Duration(&valid, absl::Seconds(1), absl::Hours(24 * 365))});
    const std::string problem = table.Assign("expires", invocation.Get(flag));
    if (!problem.empty())
      return absl::InvalidArgumentError(
          absl::StrCat("--", flag, ": ", problem));
  }
  v1::InviteRequest request;
  request.set_name(invocation.positional[0]);
  request.set_role(invocation.Has("role") ? Printable(invocation.Get("role"))
                                          : "worker");
  request.set_uses(uses);
  request.set_valid_seconds(absl::ToInt64Seconds(valid));
  request.set_address(Printable(invocation.Get("address")));
  request.set_replace(invocation.Has("replace"));
  ASSIGN_OR_RETURN(const v1::InviteReply reply,
                   CallAccess(invocation, &v1::Access::Stub::Invite, request));
  absl::PrintF(
      "%s\n", invocation.json ? JsonLine(MessageToJson(reply)) : reply.token());
  if (!invocation.json) {
    const std::string command =
        reply.worker_command().empty()
            ? "diloco-worker run --shard 'data/train-*.bin'"
            : reply.worker_command();
    // Standard error may go to a log, which must not get the token.
    absl::FPrintF(stderr,
                  "The token for %s leads to %s, and expires at %s.\nPass it "
                  "privately, and "
                  "run:\n  %s=%s %s\n",
                  request.name(), reply.address(), reply.expires(),
                  kTokenVariable,
                  isatty(STDERR_FILENO) != 0 ? reply.token() : "TOKEN",
                  request.role() == "worker" ? Printable(command)
                                             : "dilococtl login credentials");
  }
  return absl::OkStatus();
}

absl::Status RunRevoke(const Invocation& invocation) {
  v1::RevokeRequest request;
  request.set_name(invocation.positional[0]);
  return PrintIdentities(
      invocation, CallAccess(invocation, &v1::Access::Stub::Revoke, request));
}

absl::Status RunConfirm(const Invocation& invocation) {
  v1::ConfirmRequest request;
  if (!invocation.positional.empty())
    request.set_name(Printable(invocation.positional[0]));
  request.set_all(invocation.Has("all"));
  return PrintIdentities(
      invocation, CallAccess(invocation, &v1::Access::Stub::Confirm, request));
}

absl::Status RunIdentities(const Invocation& invocation) {
  return PrintIdentities(
      invocation, CallAccess(invocation, &v1::Access::Stub::ListIdentities,
                             v1::ListIdentitiesRequest()));
}

absl::Status RunLogin(const Invocation& invocation) {
  const std::string& dir = invocation.positional[0];
  const char* text = std::getenv(kTokenVariable);
  if (text == nullptr)
    return absl::InvalidArgumentError(
        "login needs a token in DILOCO_JOIN_TOKEN");
  ASSIGN_OR_RETURN(JoinToken token, ParseToken(text));
  const auto lock = LockCredentials(dir);
  if (HasCredentials(dir))
    return absl::AlreadyExistsError(
        dir + " already holds credentials; name a new directory");
  RETURN_IF_ERROR(lock.status());
  if (invocation.Has("coordinator")) token.address = invocation.coordinator;
  RETURN_IF_ERROR(ApplyProxy(invocation));
  ASSIGN_OR_RETURN(const Enrolled enrolled, Enrol(token, ShortHostName(), dir));
  absl::PrintF("enrolled as %s (%s); use --credentials %s\n",
               enrolled.certificate.name, enrolled.certificate.role, dir);
  return absl::OkStatus();
}

}  // namespace

absl::Status ApplyProxy(const Invocation& invocation) {
  return invocation.Has("proxy")
             ? WithContext(UseProxy(invocation.Get("proxy")), "--proxy")
             : WithContext(UseProxy(Env(kProxyVariable)), kProxyVariable);
}

absl::Status ApplyCredentials(Invocation& invocation) {
  std::string dir = CredentialsDir(invocation);
  if (!invocation.Has("coordinator") && (dir.empty() || !HasCredentials(dir))) {
    if (const std::optional<NearbyRun> run = FindNearbyRun(".")) {
      invocation.coordinator = run->coordinator;
      if (dir.empty()) dir = run->credentials;
    }
  }
  if (dir.empty()) return absl::OkStatus();
  absl::StatusOr<Credentials> credentials = LoadCredentials(dir);
  // The variable may name a state directory that `restore` has yet to create.
  if (!invocation.Has("credentials") && !HasCredentials(dir))
    return absl::OkStatus();
  RETURN_IF_ERROR(WithContext(credentials.status(), "--credentials"));
  if (!invocation.Has("coordinator") && !credentials->coordinator.empty()) {
    invocation.coordinator = credentials->coordinator;
  }
  ASSIGN_OR_RETURN(const CertificateInfo info,
                   InspectCertificate(credentials->identity.chain));
  if (Clock::Real()->WallTime() >
      info.not_before + (info.not_after - info.not_before) / 3) {
    const KeepOwner owner(dir);
    // The command itself reports a coordinator that refuses or is away.
    const absl::StatusOr<Enrolled> renewed =
        RenewCredentials(dir, invocation.coordinator);
    if (renewed.ok()) credentials = renewed->credentials;
  }
  UseCredentials(*credentials);
  return absl::OkStatus();
}

CommandSpec InviteCommand() {
  CommandSpec command;
  command.name = "invite";
  command.summary = "print a token that lets a worker or a person join";
  command.positional = {"NAME"};
  command.flags = {
      {"uses", "N", "make a pool of N workers, named NAME-HOST (default: 1)"},
      {"expires", "TIME", "how long the token is valid (default: 24h)"},
      {"reusable", "TIME",
       "make a pool that any number of workers can join for TIME"},
      {"replace", "", "allow a name in use, and withdraw its earlier tokens"},
      {"role", "ROLE", "worker (default), operator, viewer or aggregator"},
      {"address", "HOST:PORT",
       "where to connect (default: the first of security.hosts)"}};
  command.details =
      "A name with a certificate, an open token or members needs --replace.\n"
      "Its present holder exits when the new token is used. A pool keeps its\n"
      "members.\n";
  command.example = "  dilococtl invite site-a\n";
  command.run = RunInvite;
  return command;
}

CommandSpec RevokeCommand() {
  CommandSpec command;
  command.name = "revoke";
  command.summary = "withdraw the certificates and tokens of a name or pool";
  command.positional = {"NAME"};
  command.details =
      "Takes effect on open connections. Revoking one member of a pool "
      "also\ncancels the pool's tokens; the other members stay.\n";
  command.example = "  dilococtl --credentials state/operator revoke site-a\n";
  command.run = RunRevoke;
  return command;
}

CommandSpec ConfirmCommand() {
  CommandSpec command;
  command.name = "confirm";
  command.summary = "admit a name or pool again after a restore";
  command.positional = {"[NAME]"};
  command.flags = {
      {"all", "", "admit every key that this run has not revoked"}};
  command.details =
      "A backup does not know later revocations, so a restored run lets every\n"
      "earlier key and token wait. Do not confirm a name that you revoked or\n"
      "replaced after the backup: revoke it again, and then invite it.\n"
      "Revoke it before you confirm its pool, and before --all.\n";
  command.example = "  dilococtl confirm site-a\n";
  command.run = RunConfirm;
  return command;
}

CommandSpec IdentitiesCommand() {
  CommandSpec command;
  command.name = "identities";
  command.summary = "list certificates and open invitations with their expiry";
  command.example = "  dilococtl --credentials state/operator identities\n";
  command.run = RunIdentities;
  return command;
}

CommandSpec LoginCommand() {
  CommandSpec command;
  command.name = "login";
  command.summary = "exchange DILOCO_JOIN_TOKEN for credentials in DIR";
  command.positional = {"DIR"};
  command.flags = {{"coordinator", "HOST:PORT",
                    "connect here instead of the token's address"},
                   {"proxy", "URL", kProxyHelp}};
  command.local = true;
  command.example = "  dilococtl login ~/.diloco/my-run\n";
  command.run = RunLogin;
  return command;
}

}  // namespace diloco
