#include "common/rpc/link_probe.h"

#include <atomic>

#include "absl/strings/str_cat.h"
#include "common/rpc/server.h"
#include "diloco/v1/access.grpc.pb.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

// Refuses the first `refusals` calls that carry padding, with `code`.
class BusyService final : public v1::Access::CallbackService {
 public:
  BusyService(grpc::StatusCode code, int refusals)
      : code_(code), refusals_(refusals) {}

  grpc::ServerUnaryReactor* Probe(grpc::CallbackServerContext* context,
                                  const v1::ProbeRequest* request,
                                  v1::ProbeReply* /*reply*/) override {
    const bool refuses = !request->padding().empty() && refusals_-- > 0;
    grpc::ServerUnaryReactor* const reactor = context->DefaultReactor();
    reactor->Finish(refuses ? grpc::Status(code_, "busy") : grpc::Status::OK);
    return reactor;
  }

 private:
  const grpc::StatusCode code_;
  std::atomic<int> refusals_;
};

absl::Status ProbeBusyServer(grpc::StatusCode code, int refusals) {
  BusyService service(code, refusals);
  const auto server = RpcServer::Start("127.0.0.1:0", {&service});
  REQUIRE(server.ok());
  return ProbeLink({absl::StrCat("127.0.0.1:", (*server)->port())}).status();
}

TEST_CASE("a link probe starts again after the server has shed it") {
  CHECK(ProbeBusyServer(grpc::StatusCode::UNAVAILABLE, 1).ok());
  CHECK(ProbeBusyServer(grpc::StatusCode::RESOURCE_EXHAUSTED, 1).ok());
}

TEST_CASE("a link probe outwaits a server that is busy for some seconds") {
  CHECK(ProbeBusyServer(grpc::StatusCode::RESOURCE_EXHAUSTED, 4).ok());
}

TEST_CASE("a link probe gives up on a server that stays busy", "[.long]") {
  CHECK(absl::IsResourceExhausted(
      ProbeBusyServer(grpc::StatusCode::RESOURCE_EXHAUSTED, 1000)));
}

TEST_CASE("a link probe reports a refusal and a lasting failure") {
  CHECK(absl::IsPermissionDenied(
      ProbeBusyServer(grpc::StatusCode::PERMISSION_DENIED, 1)));
  CHECK(absl::IsUnavailable(
      ProbeBusyServer(grpc::StatusCode::UNAVAILABLE, 1000)));
}

}  // namespace
}  // namespace diloco
