// Defines and checks the section `security` of the run file.
#ifndef COORDINATOR_CONFIG_SECURITY_CONFIG_H_
#define COORDINATOR_CONFIG_SECURITY_CONFIG_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"

namespace diloco {

class FieldTable;
struct RunConfig;
struct RunFile;

inline constexpr char kTlsKey[] = "security.tls";

enum class TlsMode { kOff, kAuto, kFiles };

struct SecurityConfig {
  TlsMode tls = TlsMode::kOff;
  bool names_tls = false;  // The run file has the key.
  std::vector<std::string> hosts;
  absl::Duration certificate_lifetime = absl::Hours(30 * 24);
  std::string ca, ca_key, certificate, key;  // Paths, for kFiles.
};

void AddSecurityFields(FieldTable& table, SecurityConfig* security,
                       const std::string& base);
void CheckSecurity(const RunFile& file);

// Fails if the coordinator would serve other machines in plain text, although
// the run file has not asked for that.
absl::Status CheckMayServe(const RunConfig& config);

// Lets the default of listen.control follow security.hosts.
void ChooseControlAddress(RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_SECURITY_CONFIG_H_
