#include "common/rpc/status_codec.h"

#include <string>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/string_view.h"
#include "common/base/cause.h"
#include "common/security/http_proxy.h"
#include "diloco/v1/control.pb.h"

namespace diloco {
namespace {

constexpr size_t kMaxMessageBytes = 4096;

#define DILOCO_SAME_CODE(absl_code, grpc_code)                     \
  static_assert(static_cast<int>(absl::StatusCode::absl_code) ==   \
                    static_cast<int>(grpc::StatusCode::grpc_code), \
                "absl and gRPC number their status codes alike")
DILOCO_SAME_CODE(kOk, OK);
DILOCO_SAME_CODE(kCancelled, CANCELLED);
DILOCO_SAME_CODE(kUnknown, UNKNOWN);
DILOCO_SAME_CODE(kInvalidArgument, INVALID_ARGUMENT);
DILOCO_SAME_CODE(kDeadlineExceeded, DEADLINE_EXCEEDED);
DILOCO_SAME_CODE(kNotFound, NOT_FOUND);
DILOCO_SAME_CODE(kAlreadyExists, ALREADY_EXISTS);
DILOCO_SAME_CODE(kPermissionDenied, PERMISSION_DENIED);
DILOCO_SAME_CODE(kResourceExhausted, RESOURCE_EXHAUSTED);
DILOCO_SAME_CODE(kFailedPrecondition, FAILED_PRECONDITION);
DILOCO_SAME_CODE(kAborted, ABORTED);
DILOCO_SAME_CODE(kOutOfRange, OUT_OF_RANGE);
DILOCO_SAME_CODE(kUnimplemented, UNIMPLEMENTED);
DILOCO_SAME_CODE(kInternal, INTERNAL);
DILOCO_SAME_CODE(kUnavailable, UNAVAILABLE);
DILOCO_SAME_CODE(kDataLoss, DATA_LOSS);
DILOCO_SAME_CODE(kUnauthenticated, UNAUTHENTICATED);
#undef DILOCO_SAME_CODE

bool IsConnectionFailure(const grpc::Status& status) {
  return status.error_code() == grpc::StatusCode::UNAVAILABLE &&
         (status.error_message().starts_with("failed to connect") ||
          status.error_message().starts_with("DNS resolution failed"));
}

// With a proxy, the only name that gRPC resolves and the only address that it
// dials are the proxy's.
absl::Status ExplainConnectionFailure(const std::string& message) {
  if (const std::optional<HttpProxy> proxy = ProxyInUse()) {
    const std::string refused = "HTTP proxy returned response code ";
    const size_t at = message.find(refused);
    int code = 0;
    if (at != std::string::npos &&
        absl::SimpleAtoi(message.substr(at + refused.size(), 3), &code)) {
      return ProxyRefusal(*proxy, code);
    }
    for (const char* cause :
         {"Failed to connect to remote host", "DNS resolution failed"}) {
      if (const size_t from = message.find(cause); from != std::string::npos)
        return ProxyUnreachable(*proxy, message.substr(from));
    }
  }
  return WithProxyNote(absl::UnavailableError(message));
}

}  // namespace

grpc::Status ToGrpcStatus(const absl::Status& status) {
  if (status.ok()) return grpc::Status::OK;
  const std::string message(status.message().substr(0, kMaxMessageBytes));
  v1::ErrorDetails details;
  if (const Cause cause = CauseOf(status); cause != Cause::kNone) {
    details.set_code(status.raw_code());
    details.set_message(message.substr(0, message.find('\n')));
    details.set_cause(static_cast<v1::ErrorDetails::Cause>(cause));
  }
  return {static_cast<grpc::StatusCode>(status.code()), message,
          details.SerializeAsString()};
}

absl::Status FromGrpcStatus(const grpc::Status& status) {
  if (status.ok()) return absl::OkStatus();
  // gRPC turns a proxy's 401, 403 or 404 into codes that would read as the
  // coordinator's verdict. The coordinator itself always answers with 200.
  if (absl::StartsWith(status.error_message(),
                       "Received http2 header with status")) {
    return absl::UnavailableError("a proxy answered instead: " +
                                  status.error_message());
  }
  if (IsConnectionFailure(status))
    return ExplainConnectionFailure(status.error_message());
  const int code = static_cast<int>(status.error_code());
  // A code outside the known range comes from a faulty peer.
  const bool known = code >= 0 && code <= 16;
  v1::ErrorDetails details;
  const bool typed = details.ParseFromString(status.error_details());
  return WithCause(
      typed ? static_cast<Cause>(details.cause()) : Cause::kNone,
      {known ? static_cast<absl::StatusCode>(code) : absl::StatusCode::kUnknown,
       status.error_message()});
}

}  // namespace diloco
