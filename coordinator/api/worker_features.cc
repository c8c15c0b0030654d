#include "coordinator/api/worker_features.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/base/version.h"
#include "common/wire/protocol.h"

namespace diloco {

namespace {

absl::Status WorkerTooOld(absl::string_view key) {
  return absl::FailedPreconditionError(
      absl::StrCat("this run sets ", key,
                   ", which this worker's release would ignore; upgrade the "
                   "worker to ",
                   BuildVersion()));
}

}  // namespace

absl::Status CheckWorkerFeatures(const RunSettings& settings,
                                 const v1::JoinRequest& join) {
  if (settings.flatten &&
      std::ranges::count(join.protocol().features(), kFlattenFeature) == 0) {
    return WorkerTooOld("sync.flatten");
  }
  return absl::OkStatus();
}

absl::Status CheckWorkerFeatures(const RunSettings& settings,
                                 const v1::ProgressReport& heartbeat) {
  if (settings.train.coupled_head && heartbeat.grad_norm() > 0 &&
      heartbeat.device_memory_total_bytes() == 0) {
    return WorkerTooOld("train.optimizer.coupled_head");
  }
  return absl::OkStatus();
}

absl::Status CheckWorkerUsesStore(const v1::JoinRequest& join) {
  return std::ranges::count(join.protocol().features(), kStoreFeature) == 0
             ? WorkerTooOld("store.url")
             : absl::OkStatus();
}

}  // namespace diloco
