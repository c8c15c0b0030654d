// Presents several processes that train as one replica to rank 0.
#ifndef WORKER_ISLAND_ISLAND_H_
#define WORKER_ISLAND_ISLAND_H_

#include <functional>
#include <map>
#include <memory>
#include <string>

#include "worker/island/placement.h"
#include "worker/train/torch_trainer.h"
#include "worker/update/shares.h"

namespace diloco {

struct IslandOptions {
  Placement place;
  IslandSettings settings;
  TorchOptions torch;  // 0 threads divides the node's among its ranks.
  std::string scratch;
  // The command's settings that must be equal on all ranks.
  std::map<std::string, std::string> must_match;
  std::function<int(const absl::Status&)> exit_code;
};

class Island {
 public:
  virtual ~Island() = default;

  // Returns on rank 0 only; the other ranks serve it until it calls Exit. If
  // the island cannot form, or a rank fails later, all processes exit.
  static Island& Form(IslandOptions options);

  virtual int ranks() const = 0;
  virtual const Device& device() const = 0;

  // Each of these replaces the previous result of either, which must have been
  // destroyed. A trainer also divides the global model among the ranks, and the
  // share holders need one.
  virtual absl::StatusOr<std::unique_ptr<Replica>> MakeReplica(
      const RunSettings& settings) = 0;
  virtual absl::StatusOr<std::unique_ptr<Trainer>> MakeTrainer(
      const RunSettings& settings) = 0;

  virtual ShareHolders* share_holders() = 0;

  // Runs MeasureAllReduce on all ranks.
  virtual absl::StatusOr<double> AllReduceBandwidth() = 0;

  // Ends every rank's process. Any thread may call it.
  virtual void Exit(int code) = 0;
};

}  // namespace diloco

#endif  // WORKER_ISLAND_ISLAND_H_
