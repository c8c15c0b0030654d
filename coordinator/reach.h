// Describes how workers reach a coordinator. The leader stores its description,
// so that a standby can tell whether the same workers could reach it.
#ifndef COORDINATOR_REACH_H_
#define COORDINATOR_REACH_H_

#include <cstdint>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "common/wire/protocol.h"
#include "coordinator/access/authority.h"
#include "coordinator/config/config.h"

namespace diloco {

struct Reach {
  // `authority` is absent in plain text.
  static Reach Of(const RunConfig& config,
                  const std::optional<Authority>& authority);
  // Returns nullopt for any text that ToText has not written.
  static std::optional<Reach> FromText(const std::string& text);
  std::string ToText() const;

  std::string machine;  // Processes that share a kernel have the same one.
  std::string control;  // The value of listen.control.
  std::string ca;       // The CA's fingerprint; empty without TLS.
  std::string host;     // The first host that the certificate covers.
  bool renews = false;  // The coordinator has the key of the CA.
  uint32_t protocol = kProtocol;
};

// Fails if the workers of `leader` could not use a coordinator with this
// protocol, run file and authority.
absl::Status CheckSameReach(const Reach& leader, const RunConfig& config,
                            const std::optional<Authority>& authority);

// Returns whether the port of `config` may be in use only because `leader` has
// it.
bool MayHoldPort(const Reach& leader, const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_REACH_H_
