// The collectives that an island uses. All work in place on a flat tensor, sum
// where they reduce, and throw on failure. A rank's slice is its equal part.
#ifndef WORKER_TRAIN_COLLECTIVES_H_
#define WORKER_TRAIN_COLLECTIVES_H_

#include <functional>
#include <string>

#include "absl/time/time.h"

namespace at {
class Tensor;
}  // namespace at

namespace diloco {

// Where the ranks of a new group meet.
struct GroupAddress {
  int rank = 0;
  int ranks = 1;
  std::string host;  // Rank 0's.
  int port = 0;
  int listener = -1;  // Rank 0's socket on that port; the group takes it over.
  std::string own_host;    // An address at which the others reach this rank.
  absl::Duration timeout;  // For meeting.
};

class Collectives {
 public:
  // Call it before the tensor is used again. On a GPU it only orders streams.
  using Wait = std::function<void()>;

  virtual ~Collectives() = default;

  virtual Wait AllReduce(at::Tensor flat) = 0;
  // Only this rank's slice is valid afterwards.
  virtual Wait ReduceScatter(at::Tensor flat) = 0;
  virtual Wait AllGather(at::Tensor flat) = 0;
  // Only the root's tensor is valid afterwards.
  virtual Wait Reduce(at::Tensor flat, int root) = 0;
  virtual Wait Broadcast(at::Tensor flat, int root) = 0;
};

}  // namespace diloco

#endif  // WORKER_TRAIN_COLLECTIVES_H_
