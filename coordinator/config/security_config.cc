#include "coordinator/config/security_config.h"

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "common/base/host_port.h"
#include "common/config/field_table.h"
#include "common/security/certificate.h"
#include "common/security/tls_probe.h"
#include "coordinator/config/stored_defaults.h"

namespace diloco {
namespace {

bool IsLoopbackAddress(const std::string& host) {
  return host == "::1" ||
         (host.starts_with("127.") &&
          host.find_first_not_of("0123456789.") == std::string::npos);
}

bool IsLocalHost(const std::string& host) {
  const std::string name = absl::AsciiStrToLower(host);
  return name == "localhost" || name.ends_with(".localhost") ||
         IsLoopbackAddress(name);
}

}  // namespace

void AddSecurityFields(FieldTable& table, SecurityConfig* security,
                       const std::string& base) {
  const auto add = [&](const std::string& key, Value value, std::string doc) {
    table.Add({.path = "security." + key,
               .value = std::move(value),
               .doc = std::move(doc),
               .change = Change::kLocal});
  };
  const auto file = [&](std::string* path) {
    return OrNone(Path(path, base), path);
  };
  add("tls",
      Choice<TlsMode>(&security->tls, {{"off", TlsMode::kOff},
                                       {"auto", TlsMode::kAuto},
                                       {"files", TlsMode::kFiles}}),
      "auto creates a CA for the run; files uses your own. With off, anyone "
      "who reaches the port controls the run.");
  add("hosts", OrNone(TextList(&security->hosts), &security->hosts),
      "DNS names and IP addresses of the coordinator. Tokens carry the first. "
      "Unless all are loopback, `listen.control` defaults to 0.0.0.0:7600.");
  add("certificate_lifetime",
      Duration(&security->certificate_lifetime, absl::Seconds(5),
               absl::Hours(24 * 3650)),
      "Lifetime of invited clients' certificates. A client that stays away "
      "until its certificate expires needs a new invitation.");
  add("ca", file(&security->ca),
      "With `tls: files`: the CA's certificate, followed by those above it.");
  add("ca_key", file(&security->ca_key),
      "With `tls: files`: the CA's key. Only invitations need it.");
  add("certificate", file(&security->certificate),
      "With `tls: files`: the server's certificate chain.");
  add("key", file(&security->key), "With `tls: files`: the server's key.");
}

void CheckSecurity(const RunFile& file) {
  SecurityConfig& security = file.config.security;
  const auto refuse = [&](const std::string& key, const std::string& why) {
    file.Error("security." + key, why);
  };
  security.names_tls = file.table.IsSet(kTlsKey);
  // `auto` would replace the user's CA, if the run has none of its own.
  const std::string& dir = file.config.state.dir;
  if (file.IsOpen(kTlsKey) && file.fs->Exists(JoinPath(dir, "security")) &&
      !file.fs->Exists(JoinPath(dir, "security/ca.crt")) &&
      HasStarted(file.fs, dir)) {
    refuse("tls",
           "is missing, but this run has used TLS; set it to auto, files or "
           "off");
  }
  for (const std::string& host : security.hosts) {
    if (!IsHost(host)) {
      refuse("hosts",
             QuoteText(host) +
                 " is not a DNS name or IP address; leave out scheme and port");
    }
  }
  if (!security.hosts.empty() && security.tls == TlsMode::kOff &&
      !security.names_tls) {
    refuse("hosts", "has no effect without TLS; add `tls: auto`");
  }
  const std::pair<std::string, std::string> files[] = {
      {"ca", security.ca},
      {"ca_key", security.ca_key},
      {"certificate", security.certificate},
      {"key", security.key}};
  for (const auto& [key, path] : files) {
    if (security.tls != TlsMode::kFiles) {
      if (!path.empty()) refuse(key, "is read only with `tls: files`");
    } else if (path.empty() && key != "ca_key") {
      refuse(key, "is missing; `tls: files` needs ca, certificate and key");
    }
  }
}

void ChooseControlAddress(RunConfig& config) {
  const std::vector<std::string>& hosts = config.security.hosts;
  std::string& control = config.listen.control;
  if (config.security.tls == TlsMode::kOff || hosts.empty()) {
    control = "127.0.0.1:7600";
  } else if (!std::ranges::all_of(hosts, IsLocalHost)) {
    control = "0.0.0.0:7600";
  } else if (IsLoopback(control) && IsLoopbackAddress(hosts[0])) {
    // A run that has stored all interfaces as its default stays there.
    control = ReplaceHost(control, hosts[0]);
  }
}

absl::Status CheckMayServe(const RunConfig& config) {
  const SecurityConfig& security = config.security;
  if (security.tls != TlsMode::kOff || security.names_tls ||
      IsLoopback(config.listen.control))
    return absl::OkStatus();
  return absl::InvalidArgumentError(absl::StrCat(
      "security.tls: this run began without TLS, so anyone who reaches ",
      config.listen.control,
      " could export its model or stop it. Set security.tls to auto and invite "
      "the sites, or to off if you trust the whole network"));
}

}  // namespace diloco
