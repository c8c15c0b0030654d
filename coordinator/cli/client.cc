#include "coordinator/cli/client.h"

#include <grpcpp/client_context.h>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/cause.h"
#include "common/base/status_macros.h"
#include "common/rpc/channel.h"
#include "common/rpc/status_codec.h"
#include "common/rpc/tls.h"

namespace diloco {
namespace {

absl::Status Explained(const absl::Status& status,
                       const std::string& coordinator) {
  const absl::Status error =
      ExplainTlsFailure(status, CredentialsInUse().get(), coordinator);
  // A proxy's failure comes with its own advice, as does a key that waits for
  // confirmation.
  if (absl::IsUnavailable(error) && CauseOf(error) != Cause::kRecovering &&
      !absl::StartsWith(error.message(), "the proxy ")) {
    return absl::Status(
        error.code(),
        absl::StrCat("coordinator ", coordinator, " cannot be reached (",
                     error.message(),
                     "); is it running? Give its address with "
                     "--coordinator HOST:PORT. It also closes its port while "
                     "its store does not answer; see its log"));
  }
  if (absl::IsDeadlineExceeded(error)) {
    return absl::Status(
        error.code(),
        absl::StrCat("coordinator ", coordinator, " did not answer in time (",
                     error.message(),
                     "); it may be unreachable, or waiting for its disk (see "
                     "`dilococtl status` and its /readyz)"));
  }
  return WithContext(error, absl::StrCat("coordinator ", coordinator));
}

}  // namespace

AdminClient::AdminClient(const std::string& coordinator)
    : coordinator_(coordinator),
      connection_(coordinator, ChannelKind::kControl) {}

absl::Status AdminClient::Invoke(
    absl::Duration deadline,
    absl::FunctionRef<grpc::Status(v1::Admin::Stub&, grpc::ClientContext*)>
        call) {
  const auto channel = connection_.Get();
  if (!channel.ok()) return Explained(channel.status(), coordinator_);
  v1::Admin::Stub stub(*channel);
  grpc::ClientContext context;
  SetTimeout(&context, deadline);
  const absl::Status status = FromGrpcStatus(call(stub, &context));
  if (absl::IsDeadlineExceeded(status)) connection_.Drop(*channel);
  return status.ok() ? status : Explained(status, coordinator_);
}

absl::StatusOr<v1::EventsResponse> AdminClient::GetEvents(
    uint64_t after_sequence, absl::Duration max_wait) {
  v1::EventsRequest request;
  request.set_after_sequence(after_sequence);
  request.set_max_wait_ms(absl::ToInt64Milliseconds(max_wait));
  return Call(&v1::Admin::Stub::GetEvents, request,
              max_wait + kControlDeadline);
}

absl::StatusOr<v1::ExportDescription> AdminClient::DescribeExport(
    const std::optional<ModelName>& name) {
  v1::ExportRequest request;
  if (name.has_value() && name->kind == ModelName::kVersion) {
    request.set_version(name->number);
  } else if (name.has_value()) {
    request.set_name(name->ToString());
  }
  return Call(&v1::Admin::Stub::DescribeExport, request, kDescribeDeadline);
}

}  // namespace diloco
