// What a worker says about an update that it submits, and what the journal
// keeps of it.
#ifndef COMMON_PROTOCOL_UPDATE_VALUE_H_
#define COMMON_PROTOCOL_UPDATE_VALUE_H_

#include <cstdint>
#include <vector>

#include "common/data/stretch.h"
#include "common/io/digest.h"
#include "common/tensor/codec.h"

namespace diloco {

// The values an update's key (run, worker, fragment, round) stands for.
struct UpdateValue {
  uint64_t base_version = 0;
  Digest base_digest;
  uint64_t bytes = 0;
  Digest digest;
  Codec codec = Codec::kFp16;
  uint64_t tokens = 0;
  uint32_t steps = 0;
  double loss = 0;    // Mean of the window, nats per token.
  double lr_sum = 0;  // Inner learning rates of its steps; 0: not told.
  // Where its last step left off in the worker's data, in tokens since the
  // first that it ever drew: the update is of the `tokens` before. 0: not told.
  uint64_t data_end = 0;
  // What its steps were trained on, those before it included that were dropped
  // since the worker's last accepted update.
  std::vector<Stretch> stretches = {};
  double grad_norm = 0;  // The mean over the update's steps; 0 if unknown.
  // A part that waited for its turn also has the progress of so many later
  // steps. The other fields leave them out, since they count in the next
  // update.
  uint32_t steps_ahead = 0;

  friend bool operator==(const UpdateValue&, const UpdateValue&) = default;
};

}  // namespace diloco

#endif  // COMMON_PROTOCOL_UPDATE_VALUE_H_
