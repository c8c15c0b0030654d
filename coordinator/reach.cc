#include "coordinator/reach.h"

#include <algorithm>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "common/base/host_port.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/digest.h"
#include "common/security/tls_probe.h"
#include "coordinator/remote/store_run.h"
#include "coordinator/serving_plan.h"

namespace diloco {
namespace {

std::string ThisMachine() { return Sha256(BootId()).Short(); }

std::string WhyUnreachable(const Reach& leader, const RunConfig& config,
                           const std::optional<Authority>& authority) {
  const Reach own = Reach::Of(config, authority);
  if (IsLoopback(own.control) && !IsLoopback(leader.control)) {
    return absl::StrCat("listen.control is ", own.control,
                        ", but the leader listens on ",
                        Printable(leader.control));
  }
  if (leader.ca.empty()) {
    return config.security.tls == TlsMode::kOff
               ? ""
               : "security.tls is set, but the leader serves in plain text";
  }
  if (!authority.has_value() || own.ca != leader.ca)
    return "security.tls or security.ca differs from the leader's";
  if (leader.renews && !own.renews)
    return "security.ca_key is missing, so no certificate could be renewed";
  if (leader.host.empty() ||
      CertifiesHost(authority->server.chain, leader.host))
    return "";
  return absl::StrCat(config.security.tls == TlsMode::kFiles
                          ? "security.certificate"
                          : "security.hosts",
                      " lacks ", Printable(leader.host),
                      ", the name under which workers reach the leader");
}

}  // namespace

Reach Reach::Of(const RunConfig& config,
                const std::optional<Authority>& authority) {
  Reach reach = {ThisMachine(), config.listen.control, "", ""};
  if (!authority.has_value()) return reach;
  reach.ca = authority->root.ToHex();
  reach.renews = !authority->ca.key.empty();
  const std::vector<std::string> hosts =
      config.security.tls == TlsMode::kAuto && !IsLoopback(reach.control)
          ? HostsToCertify(config)
          : config.security.hosts;
  const auto host = std::ranges::find_if(hosts, [&](const std::string& name) {
    return CertifiesHost(authority->server.chain, name);
  });
  if (host != hosts.end()) reach.host = *host;
  return reach;
}

std::optional<Reach> Reach::FromText(const std::string& text) {
  const std::vector<std::string> lines = absl::StrSplit(text, '\n');
  // A later release may add lines.
  if (lines.size() < 6) return std::nullopt;
  Reach reach = {lines[0], lines[1], lines[2], lines[3], lines[4] == "renews"};
  if (!absl::SimpleAtoi(lines[5], &reach.protocol))
    reach.protocol = kUnnamedProtocol;
  return reach;
}

std::string Reach::ToText() const {
  return absl::StrCat(machine, "\n", control, "\n", ca, "\n", host, "\n",
                      renews ? "renews" : "", "\n", protocol, "\n");
}

absl::Status CheckSameReach(const Reach& leader, const RunConfig& config,
                            const std::optional<Authority>& authority) {
  RETURN_IF_ERROR(CheckProtocol(leader.protocol, "the leader", "the standby"));
  const std::string why = WhyUnreachable(leader, config, authority);
  if (why.empty()) return absl::OkStatus();
  return absl::FailedPreconditionError(
      absl::StrCat("workers could not use it: ", why,
                   ". If that is intended, stop the leader first, and start "
                   "this one without --standby"));
}

bool MayHoldPort(const Reach& leader, const RunConfig& config) {
  return leader.machine == ThisMachine() &&
         PortOfAddress(leader.control) == PortOfAddress(config.listen.control);
}

}  // namespace diloco
