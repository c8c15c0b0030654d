// Decides how this machine would serve a run, without changing the run. A
// start acts on the plan, and a standby makes it again while it waits, so the
// two cannot disagree.
#ifndef COORDINATOR_SERVING_PLAN_H_
#define COORDINATOR_SERVING_PLAN_H_

#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "coordinator/access/authority.h"
#include "coordinator/config/config.h"

namespace diloco {

struct ServingPlan {
  std::string notify_url;  // The URL, with its variables expanded.
  // The security settings, whose hosts end with that of listen.control.
  SecurityConfig security;
  // The run's certificates; absent without TLS, and until a start has created
  // the CA.
  std::optional<Authority> authority;
};

// Returns the hosts that the run's own CA certifies: security.hosts, and then
// the host of listen.control unless that is a wildcard.
std::vector<std::string> HostsToCertify(const RunConfig& config);

// Decrypts the run's keys into state.dir, which PlanServing needs. If that
// fails for want of the right recovery key, `new_ca` replaces them.
absl::Status UnlockKeys(const RunConfig& config, bool new_ca = false);

// `control` is the address to try, which is usually listen.control.
absl::StatusOr<ServingPlan> PlanServing(const RunConfig& config,
                                        const std::string& control);

// Fails if the disk of state.dir would hold up the rounds of a run in a store.
absl::Status CheckCacheDisk(const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_SERVING_PLAN_H_
