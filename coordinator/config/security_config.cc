#include "coordinator/config/security_config.h"

#include "common/config/field_table.h"
#include "common/security/certificate.h"

namespace diloco {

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
      "If set, `listen.control` defaults to 0.0.0.0:7600.");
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

void CheckSecurityFields(const FieldTable& table,
                         const SecurityConfig& security, ConfigErrors* errors) {
  const auto refuse = [&](const std::string& key, const std::string& why) {
    errors->Add(table.Where("security." + key), "security." + key, why);
  };
  for (const std::string& host : security.hosts) {
    if (!IsHost(host)) {
      refuse("hosts",
             QuoteText(host) +
                 " is not a DNS name or IP address; leave out scheme and port");
    }
  }
  if (!security.hosts.empty() && !table.IsSet("security.tls")) {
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

}  // namespace diloco
