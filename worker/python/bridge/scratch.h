// Chooses the scratch directory of a script that names none. The directory is
// diloco-scratch/NAME, or diloco-scratch/NAME@DIGEST for an invited worker,
// which the digest of a spent token finds again under any host name.
#ifndef WORKER_PYTHON_BRIDGE_SCRATCH_H_
#define WORKER_PYTHON_BRIDGE_SCRATCH_H_

#include <string>

#include "absl/status/status.h"

namespace diloco {

// An empty name stands for the host's. The token comes from the environment.
std::string DefaultScratch(const std::string& name);

// Adds Python's remedy to a failure that concerns the scratch directory. A
// default directory of another run is renamed, unless it holds credentials.
// A host whose token is spent adopts an idle directory of that token. Only in
// these cases does the result have Cause::kOtherRun, on which Python joins
// again.
absl::Status HandleScratchFailure(const absl::Status& failure,
                                  const std::string& scratch, bool is_default);

}  // namespace diloco

#endif  // WORKER_PYTHON_BRIDGE_SCRATCH_H_
