// Defines and checks the section `security` of the run file.
#ifndef COORDINATOR_CONFIG_SECURITY_CONFIG_H_
#define COORDINATOR_CONFIG_SECURITY_CONFIG_H_

#include <string>
#include <vector>

#include "absl/time/time.h"

namespace diloco {

class ConfigErrors;
class FieldTable;

enum class TlsMode { kOff, kAuto, kFiles };

struct SecurityConfig {
  TlsMode tls = TlsMode::kOff;
  std::vector<std::string> hosts;
  absl::Duration certificate_lifetime = absl::Hours(30 * 24);
  std::string ca, ca_key, certificate, key;  // Paths, for kFiles.
};

void AddSecurityFields(FieldTable& table, SecurityConfig* security,
                       const std::string& base);
void CheckSecurityFields(const FieldTable& table,
                         const SecurityConfig& security, ConfigErrors* errors);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_SECURITY_CONFIG_H_
