// What the codec of a worker's updates has lost of its training: the sum, over
// all of them, of what was taken less what was sent. With error feedback that
// is the residual of the newest, a part of one update; without, it grows with
// every round. Only codecs of 8 and 4 bits are looked at, as it takes up to
// four copies of a worker's model.
#ifndef WORKER_SIMULATE_ENCODING_LOSS_H_
#define WORKER_SIMULATE_ENCODING_LOSS_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/config/run_settings.h"
#include "worker/sync/anchors.h"
#include "worker/transport/coordinator_port.h"

namespace diloco::sim {

// The values of an update's file.
absl::StatusOr<std::vector<float>> DecodeUpdate(const std::string& content);

// Of one worker, whatever becomes of its processes. One thread at a time.
class EncodingLoss {
 public:
  // Notes the update that is about to be taken, if the run's codec is lossy.
  absl::Status BeforeTake(const RunSettings& settings, Anchors& anchors,
                          uint32_t fragment);
  // What returns to the local values is taken again, so it is not lost.
  void Returned(uint32_t fragment, absl::Span<const float> update);
  // As SimulatedPort's hooks of these names.
  void Offered(const UpdateOffer& offer, const std::string& content);
  void Settled(const UpdateOffer& offer, const UploadOutcome& outcome);

  // The norm of the sum, in updates (their root mean square norm).
  double InUpdates() const;

 private:
  struct Fragment {
    std::vector<float> taken;  // By the newest take,
    std::vector<float> sent;   // and what its update says.
    std::vector<float> lost;
    double squares = 0;  // Of all values taken,
    uint64_t takes = 0;  // in so many updates.
  };
  bool error_feedback_ = false;
  std::map<uint32_t, Fragment> fragments_;  // That were taken.
};

}  // namespace diloco::sim

#endif  // WORKER_SIMULATE_ENCODING_LOSS_H_
