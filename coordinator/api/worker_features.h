// Refuses a worker whose release would ignore a setting that changes training.
#ifndef COORDINATOR_API_WORKER_FEATURES_H_
#define COORDINATOR_API_WORKER_FEATURES_H_

#include "absl/status/status.h"
#include "common/config/run_settings.h"
#include "diloco/v1/control.pb.h"

namespace diloco {

bool HasFeature(const v1::JoinRequest& join, absl::string_view feature);
// Returns the codecs that the worker's release cannot encode or decode.
std::vector<Codec> LackingCodecs(const v1::JoinRequest& join);

// FAILED_PRECONDITION names the setting.
absl::Status CheckWorkerFeatures(const RunSettings& settings,
                                 const v1::JoinRequest& join);

// Releases 0.1.0 and 0.2.0 join with the same request, and only the later one
// knows `coupled_head`. They differ in the heartbeats that follow a step.
absl::Status CheckWorkerFeatures(const RunSettings& settings,
                                 const v1::ProgressReport& heartbeat);

// Checks that the worker can join a run in a store.
absl::Status CheckWorkerUsesStore(const v1::JoinRequest& join);

absl::Status CheckWorkerReadsText(const v1::JoinRequest& join);

// An older diloco.sft reports rows, and would weigh almost nothing.
absl::Status CheckWorkerReportsWeight(const v1::JoinRequest& join);

}  // namespace diloco

#endif  // COORDINATOR_API_WORKER_FEATURES_H_
