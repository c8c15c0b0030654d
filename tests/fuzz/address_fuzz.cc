// Fuzzes URLs and addresses, and a proxy's reply to CONNECT. The first piece is
// read as every kind of address, and the second is the reply. Nothing is
// resolved or dialled.
#include <sys/socket.h>
#include <unistd.h>

#include "absl/strings/match.h"
#include "common/base/host_port.h"
#include "common/base/utf8.h"
#include "common/bucket/store_location.h"
#include "common/bucket/url_client.h"
#include "common/config/expand.h"
#include "common/hub/hub_dataset.h"
#include "common/security/certificate.h"
#include "common/security/http_proxy.h"
#include "common/security/tcp_peer.h"
#include "tests/fuzz/pieces.h"

namespace diloco::fuzz {
namespace {

// The product reads no more of a reply, and a socket's buffer holds this much.
constexpr size_t kLongestReply = 17 << 10;

// The proxy is the other end of a socket pair.
void FuzzTunnel(const HttpProxy& proxy, const std::string& reply) {
  int ends[2];
  DILOCO_CHECK(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0);
  const size_t bytes = std::min(reply.size(), kLongestReply);
  DILOCO_CHECK(write(ends[1], reply.data(), bytes) >= 0);
  shutdown(ends[1], SHUT_WR);
  if (OpenTunnel(ends[0], proxy, "coordinator.invalid:7600").ok())
    DILOCO_CHECK(reply.starts_with("HTTP/"));
  close(ends[0]);
  close(ends[1]);
}

// No URL can add a line to the request, and hiding its password changes nothing
// else.
void FuzzProxy(const std::string& url, const std::string& reply) {
  const std::string hidden = WithoutPassword(url);
  const std::optional<HttpProxy> proxy = ParseProxy(url).value_or(std::nullopt);
  if (!proxy.has_value()) return;
  const std::string sent = proxy->address + proxy->authorization;
  DILOCO_CHECK(Printable(sent) == sent);
  const std::optional<HttpProxy> again =
      ParseProxy(hidden).value_or(std::nullopt);
  DILOCO_CHECK(again.has_value() && again->address == proxy->address);
  if (!reply.empty()) FuzzTunnel(*proxy, reply);
}

// A name becomes a path in the cache, and must not lead out of it.
void CheckHubName(const HubName& name) {
  DILOCO_CHECK(!absl::StrContains(name.Snapshot() + "/", "/../"));
  const std::optional<HubName> again = ParseHubName(name.ToString());
  DILOCO_CHECK(again.has_value() && again->ToString() == name.ToString());
}

void FuzzAddress(const Pieces& input) {
  UseFixedEnvironment();
  const std::string text = input[0];
  FuzzProxy(text, input[1]);
  if (const auto name = ParseHubName(text)) CheckHubName(*name);
  if (const auto url = ParseDatasetUrl(text); url.ok()) CheckHubName(url->name);
  if (StoreUrlProblem(text).empty() || EndpointProblem(text).empty())
    DILOCO_CHECK(WithoutSignature(text) == text);
  const size_t ip_bytes = PeerOfUri(text).ip.size();
  DILOCO_CHECK(ip_bytes == 0 || ip_bytes == 4 || ip_bytes == 16);
  // A host becomes part of a certificate's comma-separated list of names.
  if (IsHost(text))
    DILOCO_CHECK(Printable(text) == text && !absl::StrContains(text, ','));
  if (const auto parsed = HostAndPort::Parse(text); parsed.ok())
    DILOCO_CHECK(parsed->ToString() == text && Printable(text) == text);
  ExpandVariables(text).IgnoreError();
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  diloco::fuzz::FuzzAddress({data, size});
  return 0;
}
