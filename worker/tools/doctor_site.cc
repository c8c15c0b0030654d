#include "worker/tools/doctor_site.h"

#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <optional>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/bbr.h"
#include "common/base/environment.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/bucket/http_client.h"
#include "common/corpus/recipe.h"
#include "common/hub/hub_environment.h"
#include "common/hub/hub_file.h"
#include "common/hub/hub_request.h"
#include "common/io/file_system.h"
#include "common/rpc/enrolment.h"
#include "common/rpc/link_probe.h"
#include "common/security/http_proxy.h"
#include "common/security/tls_probe.h"
#include "worker/data/read_failure.h"

namespace diloco {
namespace {

absl::Status PrintScratch(std::string dir) {
  FileSystem* const fs = FileSystem::Posix();
  // The worker creates what is missing.
  while (!fs->Exists(dir) && DirName(dir) != dir) dir = DirName(dir);
  if (access(JoinPath(dir, ".").c_str(), W_OK) != 0)
    return absl::ErrnoToStatus(errno, "cannot write to " + dir);
  ASSIGN_OR_RETURN(const uint64_t free, fs->FreeBytes(dir));
  PrintFinding("scratch", absl::StrFormat("%.1f GB free", free / 1e9));
  return absl::OkStatus();
}

void PrintCongestionControl() {
  const int trial = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
  PrintFinding("congestion",
               AskForBbr(trial)
                   ? "this host allows BBR; for downloads, the coordinator's "
                     "host must too"
                   : "this host does not allow BBR, which is faster on a link "
                     "with packet loss. As root, run: modprobe tcp_bbr");
  close(trial);
}

void PrintLink(const std::string& connection, const LinkReport& link) {
  PrintFinding("connection", connection);
  PrintFinding("clock",
               absl::StrFormat("%+.1f s from the coordinator's",
                               absl::ToDoubleSeconds(link.clock_ahead)));
  PrintFinding(
      "bandwidth",
      absl::StrFormat(
          "%.2f MB/s up, %.2f MB/s down on one connection; round trip %.0f ms",
          link.up / 1e6, link.down / 1e6,
          absl::ToDoubleMilliseconds(link.round_trip)));
  if (!link.tcp.congestion_control.empty()) {
    PrintFinding(
        "loss", absl::StrFormat(
                    "%.2f%% of that upload was sent again, under %s; that "
                    "includes drops in a queue that the upload filled",
                    100 * link.tcp.retransmitted, link.tcp.congestion_control));
  }
  PrintCongestionControl();
}

// One address that answers is enough, but the others may be needed later.
void PrintAddresses(const std::string& address, bool tls) {
  if (ProxyInUse().has_value()) return;
  const auto reports = ProbeAddresses(address, tls, absl::Seconds(5));
  if (!reports.ok() || reports->size() < 2) return;
  for (const AddressReport& report : *reports) {
    PrintFinding(
        "address",
        absl::StrCat(
            report.address, ": ",
            report.chain.ok() ? "answers" : report.chain.status().message()));
  }
}

absl::Status CheckWorkerRole(const std::string& name, const std::string& role) {
  if (role == "worker") return absl::OkStatus();
  return absl::PermissionDeniedError(
      absl::StrCat(name, " has the role ", role,
                   ", which cannot train; ask for a worker's token"));
}

absl::StatusOr<LinkReport> PrintPlainLink(const std::string& address) {
  ASSIGN_OR_RETURN(LinkReport link, ProbeLink({address}));
  PrintLink(address + " answers in plain text", link);
  PrintAddresses(address, /*tls=*/false);
  return link;
}

absl::StatusOr<LinkReport> PrintInvitedLink(const JoinToken& token) {
  ASSIGN_OR_RETURN(const std::string authority, FetchPinnedAuthority(token));
  ASSIGN_OR_RETURN(
      LinkReport link,
      ProbeLink({token.address, Credentials{authority, {}, ""}, token.secret}));
  RETURN_IF_ERROR(CheckWorkerRole(link.invited_name, link.invited_role));
  PrintLink(absl::StrCat(token.address, " accepts the token for ",
                         link.invited_name, " until ", link.token_expires),
            link);
  PrintAddresses(token.address, /*tls=*/true);
  return link;
}

absl::StatusOr<LinkReport> PrintEnrolledLink(const std::string& dir,
                                             const std::string& coordinator) {
  ASSIGN_OR_RETURN(const Enrolled enrolled, RenewCredentials(dir, coordinator));
  const CertificateInfo& certificate = enrolled.certificate;
  RETURN_IF_ERROR(CheckWorkerRole(certificate.name, certificate.role));
  const std::string& address = enrolled.credentials.coordinator;
  ASSIGN_OR_RETURN(LinkReport link, ProbeLink({address, enrolled.credentials}));
  PrintLink(absl::StrCat(address, " accepts ", certificate.name, " until ",
                         UtcText(certificate.not_after)),
            link);
  PrintAddresses(address, /*tls=*/true);
  return link;
}

// Like `run`, falls back on the stored credentials if the token is spent.
absl::StatusOr<LinkReport> PrintConnection(const std::string& dir,
                                           std::string coordinator,
                                           const std::string& token_text) {
  if (!token_text.empty()) {
    absl::StatusOr<JoinToken> token = ParseToken(token_text);
    RETURN_IF_ERROR(WithContext(token.status(), kTokenVariable));
    if (coordinator.empty()) coordinator = token->address;
    token->address = coordinator;
    RETURN_IF_ERROR(CheckSameAuthority(*token, dir));
    absl::StatusOr<LinkReport> invited = PrintInvitedLink(*token);
    if (!absl::IsPermissionDenied(invited.status()) || !HasCredentials(dir)) {
      RETURN_IF_ERROR(
          WithContext(invited.status(), "coordinator " + coordinator));
      return invited;
    }
  }
  if (HasCredentials(dir)) return PrintEnrolledLink(dir, coordinator);
  if (!coordinator.empty()) {
    absl::StatusOr<LinkReport> plain = PrintPlainLink(coordinator);
    RETURN_IF_ERROR(WithContext(plain.status(), "coordinator " + coordinator));
    return plain;
  }
  PrintFinding("connection",
               "not checked: give DILOCO_JOIN_TOKEN or --coordinator");
  return LinkReport();
}

bool PrintIfFailed(absl::string_view topic, const absl::Status& status) {
  if (!status.ok())
    PrintFinding(topic, absl::StrCat("FAILED: ", status.message()));
  return status.ok();
}

bool PrintTransfer(absl::string_view what,
                   const absl::StatusOr<std::optional<double>>& rate) {
  if (!rate.ok())
    return PrintIfFailed("store", WithContext(rate.status(), what));
  PrintFinding("store",
               rate->has_value()
                   ? absl::StrFormat("%s works, %.2f MB/s on one connection",
                                     what, **rate / 1e6)
                   : absl::StrCat(what,
                                  " is allowed; not timed, because an "
                                  "earlier trial's object is still there"));
  return true;
}

// In a store run, all large transfers take this path.
bool PrintStore(const absl::StatusOr<StoreTrial>& trial) {
  if (!trial.ok()) return PrintIfFailed("store", trial.status());
  if (trial->download.url.empty()) return true;
  HttpClient client;
  const bool down = PrintTransfer("download", TryDownload(client, *trial));
  return PrintTransfer("upload", TryUpload(client, *trial)) && down;
}

// Reads from each of the run's texts on the hub, with a worker's permissions.
absl::Status PrintTexts(const std::string& json, const std::string& scratch) {
  if (json.empty() || !Env("DILOCO_TEXT").empty() ||
      !Env("DILOCO_SHARD").empty())
    return absl::OkStatus();
  ASSIGN_OR_RETURN(const std::vector<TextLocation> locations,
                   ParseLocations(json));
  static const std::atomic<bool> never = false;
  LeaveHubRetriesToCaller(&never);
  ConfineHubTo(JoinPath(scratch, "text-downloads"));
  for (const TextLocation& location : locations) {
    std::optional<HubName> hub = ParseHubName(location.hub);
    const std::string name = QuoteText(location.text);
    if (!hub.has_value()) {
      PrintFinding("text", name + " comes from the coordinator");
      continue;
    }
    hub->dataset = true;
    HubRedirect redirect;
    std::string byte;
    const absl::Status read =
        HubGetRange(UrlPathOf(*hub, location.example), 0, 1, redirect, byte);
    if (!read.ok())
      return WithContext(JudgeReadFailure(read, {}, false).status,
                         name + " in " + hub->repo);
    PrintFinding("text", name + " can be read from " + hub->repo);
  }
  return absl::OkStatus();
}

}  // namespace

void PrintFinding(absl::string_view topic, absl::string_view text) {
  absl::PrintF("%-10s %s\n", topic, text);
  std::fflush(stdout);
}

bool PrintSite(std::string scratch, std::string coordinator,
               std::string proxy) {
  if (scratch.empty()) scratch = Env("DILOCO_SCRATCH");
  if (coordinator.empty()) coordinator = Env("DILOCO_COORDINATOR");
  if (proxy.empty()) proxy = Env(kProxyVariable);
  const std::string token = Env(kTokenVariable);
  if (scratch.empty() && coordinator.empty() && token.empty()) return true;
  if (scratch.empty()) scratch = "scratch";
  const bool disk = PrintIfFailed("scratch", PrintScratch(scratch));
  if (!PrintIfFailed("proxy", UseProxy(proxy))) return false;
  if (const auto used = ProxyInUse()) PrintFinding("proxy", used->address);
  const std::string credentials = JoinPath(scratch, "credentials");
  const absl::StatusOr<LinkReport> link =
      PrintConnection(credentials, coordinator, token);
  if (!PrintIfFailed("connection", link.status())) return false;
  const bool text =
      PrintIfFailed("text", PrintTexts(link->text_locations, scratch));
  return PrintStore(link->store) && text && disk;
}

}  // namespace diloco
