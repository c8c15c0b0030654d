// Where a worker's training batches come from.
#ifndef WORKER_RUNTIME_BATCH_SOURCE_H_
#define WORKER_RUNTIME_BATCH_SOURCE_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/config/run_settings.h"
#include "common/data/data_range.h"
#include "worker/sync/batch.h"

namespace diloco {

// Where training batches come from. Read and Has may meet each other; no other
// call may meet any.
class BatchSource {
 public:
  virtual ~BatchSource() = default;
  // Known before any run is: the coordinator compares them at join.
  virtual uint64_t tokens() const = 0;
  virtual uint32_t max_token() const = 0;
  // File, tokens, largest id and its place, for messages.
  virtual std::string Describe() const = 0;
  // Block digests of the files that a coordinator could lease.
  virtual std::vector<Digest> files() const { return {}; }
  // Once, before the first Read. `numbers`: those of files() in a run that
  // leases its data, from 1 on; 0: not of it. INVALID_ARGUMENT when these data
  // are not fit for the run.
  virtual absl::Status Prepare(const RunSettings& settings,
                               const std::vector<uint32_t>& numbers) = 0;
  // What may be read from now on, where the coordinator leases the data.
  virtual void SetGrants(const std::vector<DataGrant>&) {}
  virtual bool Has(uint64_t, int64_t) const { return true; }
  // `cursor` counts windows drawn so far; those that it has.
  virtual absl::StatusOr<Batch> Read(uint64_t cursor, int64_t windows) = 0;
  // Windows to time steps with, which count for nothing.
  virtual absl::StatusOr<Batch> Sample(int64_t windows) {
    return Read(0, windows);
  }
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_BATCH_SOURCE_H_
