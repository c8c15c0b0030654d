// Causes reach a worker whatever the words of their messages.
#include "common/base/status_macros.h"
#include "common/rpc/status_codec.h"
#include "diloco/v1/control.pb.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

TEST_CASE("every cause survives context and the wire in other words") {
  for (int number = 0; number <= v1::ErrorDetails::Cause_MAX; ++number) {
    const auto cause = static_cast<Cause>(number);
    const absl::Status sent =
        WithContext(WithCause(cause, absl::AbortedError("nein\n\xff")), "join");
    const absl::Status received = FromGrpcStatus(ToGrpcStatus(sent));
    CHECK(received == sent);
    CHECK(CauseOf(received) == cause);
  }
}

TEST_CASE("the words of an error give it no cause") {
  const grpc::Status sent(grpc::StatusCode::UNAVAILABLE,
                          "the coordinator is recovering its run");
  CHECK(CauseOf(FromGrpcStatus(sent)) == Cause::kNone);
}

}  // namespace
}  // namespace diloco
