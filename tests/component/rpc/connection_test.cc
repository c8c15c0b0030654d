// A Connection on loopback. tests/e2e/routed_test.py gives it names with
// several addresses.
#include "common/rpc/connection.h"

#include <memory>
#include <string>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/rpc/server.h"
#include "diloco/v1/admin.grpc.pb.h"
#include "tests/support/catch.h"
#include "tests/support/delaying_proxy.h"

namespace diloco {
namespace {

struct ProxiedServer {
  v1::Admin::CallbackService service;
  std::unique_ptr<RpcServer> server =
      *RpcServer::Start("127.0.0.1:0", {&service});
  DelayingProxy proxy{server->port()};
  Connection connection{absl::StrCat("127.0.0.1:", proxy.port()),
                        ChannelKind::kControl};
};

TEST_CASE("an attempt to connect outlives those who wait for it") {
  ProxiedServer served;
  served.proxy.Stall(true);
  for (int i = 0; i < 3; ++i) {
    CHECK(absl::IsDeadlineExceeded(
        served.connection.Get(absl::Milliseconds(50)).status()));
  }
  CHECK(absl::IsCancelled(
      served.connection.Get(absl::InfiniteDuration(), [] { return true; })
          .status()));
  served.proxy.Stall(false);
  REQUIRE(served.connection.Get().ok());
  CHECK(served.proxy.connections() == 1);
}

TEST_CASE("a connection is kept until it is dropped, and dropped only once") {
  ProxiedServer served;
  const auto first = *served.connection.Get();
  CHECK(*served.connection.Get() == first);
  CHECK(served.connection.Drop(first));
  const auto second = *served.connection.Get();
  CHECK(second != first);
  CHECK(!served.connection.Drop(first));
  CHECK(*served.connection.Get() == second);
}

TEST_CASE("a refusal names the address, and a later attempt starts afresh") {
  v1::Admin::CallbackService first, second;
  const std::string address = absl::StrCat(
      "127.0.0.1:", (*RpcServer::Start("127.0.0.1:0", {&first}))->port());
  Connection connection(address, ChannelKind::kControl);
  const absl::Status refused = connection.Get().status();
  INFO(refused.message());
  CHECK(absl::IsUnavailable(refused));
  CHECK(absl::StrContains(refused.message(), address + " (Connection refused"));
  const auto server = *RpcServer::Start(address, {&second});
  CHECK(connection.Get().ok());
}

}  // namespace
}  // namespace diloco
