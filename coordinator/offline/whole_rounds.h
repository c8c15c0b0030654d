// Reads a run's rounds as its users count them.
#ifndef COORDINATOR_OFFLINE_WHOLE_ROUNDS_H_
#define COORDINATOR_OFFLINE_WHOLE_ROUNDS_H_

#include <functional>

#include "absl/status/status.h"
#include "coordinator/offline/run_archive.h"

namespace diloco {

// Does what RunArchive::ForEachRound does, but in a run with whole rounds it
// joins the fragments of each sync into one record of fragment 0. That record
// has the model and the members of the newest part, and the norms of whole
// updates. It lists a worker as missing if any part does.
absl::Status ForEachWholeRound(
    const RunArchive& archive,
    const std::function<void(const RoundRecord&)>& visit);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_WHOLE_ROUNDS_H_
