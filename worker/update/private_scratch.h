// Closes an existing scratch directory to other users. Each rank of a worker
// does that at its start.
#ifndef WORKER_UPDATE_PRIVATE_SCRATCH_H_
#define WORKER_UPDATE_PRIVATE_SCRATCH_H_

#include <string>

namespace diloco {

// Applies MakePrivate to the names that workers use in `scratch`.
void MakeScratchPrivate(const std::string& scratch);

}  // namespace diloco

#endif  // WORKER_UPDATE_PRIVATE_SCRATCH_H_
