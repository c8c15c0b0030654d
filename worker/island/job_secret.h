// Finds a secret that all ranks of a native island have, and no stranger has.
// LaunchRanks calls it before it forks. docs/gpus.md lists the sources.
#ifndef WORKER_ISLAND_JOB_SECRET_H_
#define WORKER_ISLAND_JOB_SECRET_H_

#include <string>

#include "absl/status/statusor.h"
#include "worker/island/placement.h"

namespace diloco {

// Returns INVALID_ARGUMENT if the ranks share no secret.
absl::StatusOr<std::string> FindJobSecret(const Placement& place);

}  // namespace diloco

#endif  // WORKER_ISLAND_JOB_SECRET_H_
