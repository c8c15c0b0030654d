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

bool HasFeature(const v1::JoinRequest& join, absl::string_view feature) {
  return std::ranges::count(join.protocol().features(), feature) > 0;
}

std::vector<Codec> LackingCodecs(const v1::JoinRequest& join) {
  std::vector<Codec> lacking;
  for (const Codec codec : kCodecs) {
    if (TraitsOf(codec).negotiated && !HasFeature(join, CodecName(codec)))
      lacking.push_back(codec);
  }
  return lacking;
}

absl::Status CheckWorkerFeatures(const RunSettings& settings,
                                 const v1::JoinRequest& join) {
  if (settings.flatten && !HasFeature(join, kFlattenFeature))
    return WorkerTooOld("sync.flatten");
  for (const Codec codec : LackingCodecs(join)) {
    if (codec == settings.codec_up || codec == settings.codec_down)
      return WorkerTooOld(
          absl::StrCat("the codec ", CodecName(codec),
                       " (sync.transfer, sync.up or sync.down)"));
  }
  if (settings.fragments.pattern == FragmentPattern::kBuffersApart &&
      !HasFeature(join, kBuffersApartFeature))
    return WorkerTooOld("sync.pattern: buffers_apart");
  const InnerOptimizer* const optimizer = settings.train.optimizer;
  if (optimizer != &kDefaultOptimizer && !HasFeature(join, optimizer->name))
    return WorkerTooOld(
        absl::StrCat("train.optimizer.name: ", optimizer->name));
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
  return HasFeature(join, kStoreFeature) ? absl::OkStatus()
                                         : WorkerTooOld("store.url");
}

absl::Status CheckWorkerReadsText(const v1::JoinRequest& join) {
  return HasFeature(join, kTextFeature) ? absl::OkStatus()
                                        : WorkerTooOld("data.text");
}

absl::Status CheckWorkerReportsWeight(const v1::JoinRequest& join) {
  return HasFeature(join, kReportedWeightFeature)
             ? absl::OkStatus()
             : WorkerTooOld("sync.weight: reported");
}

}  // namespace diloco
