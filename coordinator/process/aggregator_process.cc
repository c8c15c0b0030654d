#include "coordinator/process/aggregator_process.h"

#include "common/base/environment.h"
#include "common/base/host_name.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/config/values.h"
#include "common/rpc/identity.h"
#include "common/security/credentials.h"
#include "common/security/token.h"
#include "coordinator/service/task_client.h"

namespace diloco {

absl::Status RunAggregator(const AggregatorFlags& flags) {
  const std::string name = flags.name.empty() ? ShortHostName() : flags.name;
  RETURN_IF_ERROR(ValidateName("--name", name));
  if (!flags.coordinator.empty() && !HostPortProblem(flags.coordinator).empty())
    return absl::InvalidArgumentError("--coordinator: " +
                                      HostPortProblem(flags.coordinator));
  const IdentityOptions options = {
      flags.credentials.empty() ? "aggregator-" + name : flags.credentials,
      Env(kTokenVariable), flags.coordinator, flags.name,
      absl::InfiniteDuration()};
  if (options.token.empty() && flags.credentials.empty() &&
      !HasCredentials(options.dir)) {
    if (!flags.coordinator.empty()) return RunTasksFor(flags.coordinator, name);
    return absl::InvalidArgumentError(
        "--aggregator needs --coordinator HOST:PORT, or a token in "
        "DILOCO_JOIN_TOKEN");
  }
  const auto identity = TlsIdentity::Establish(options);
  if (absl::IsCancelled(identity.status())) return absl::OkStatus();
  RETURN_IF_ERROR(identity.status());
  return RunTasksFor((*identity)->coordinator(), (*identity)->name());
}

}  // namespace diloco
