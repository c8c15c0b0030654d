// Drops a simulated worker's updates at random, as in section 3.1 of DiLoCo
// (arXiv 2311.08105). The worker sends zeros in place of a dropped update, and
// then trains on from its own weights instead of the new global model. Dropping
// needs one fragment and no overlap, so that no step comes between take and
// merge.
#ifndef WORKER_SIMULATE_UPDATE_DROPPER_H_
#define WORKER_SIMULATE_UPDATE_DROPPER_H_

#include <cstdint>
#include <utility>
#include <vector>

#include "common/base/status_macros.h"
#include "worker/simulate/stream.h"
#include "worker/sync/trainer.h"

namespace diloco::sim {

class UpdateDropper {
 public:
  UpdateDropper(double share, Stream random) : share_(share), random_(random) {}

  absl::Status BeforeTake(Anchors& anchors) {
    if (!own_.empty() || !random_.Chance(share_)) return absl::OkStatus();
    ++dropped_;
    own_.resize(anchors.layout().elements);
    RETURN_IF_ERROR(anchors.ReadLocal(0, absl::MakeSpan(own_)));
    return anchors.Rewind(0);
  }

  absl::Status BeforeStep(Trainer& trainer) {
    if (own_.empty()) return absl::OkStatus();
    return trainer.replica->WriteParameters(0, std::exchange(own_, {}));
  }

  uint64_t dropped() const { return dropped_; }

 private:
  const double share_;
  Stream random_;
  // The worker's own weights, from a drop to the next step.
  std::vector<float> own_;
  uint64_t dropped_ = 0;
};

}  // namespace diloco::sim

#endif  // WORKER_SIMULATE_UPDATE_DROPPER_H_
