// Defines the interface from which a worker reads its training batches.
#ifndef WORKER_RUNTIME_BATCH_SOURCE_H_
#define WORKER_RUNTIME_BATCH_SOURCE_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/config/run_settings.h"
#include "common/data/data_range.h"
#include "common/data/data_stage.h"
#include "common/data/token_file.h"
#include "common/protocol/run_view.h"
#include "worker/sync/batch.h"

namespace diloco {

// Read and Has may run concurrently with each other. No other call may overlap
// with any call.
class BatchSource {
 public:
  virtual ~BatchSource() = default;
  // The coordinator checks both values at the join, so they precede Prepare.
  virtual uint64_t tokens() const = 0;
  virtual uint32_t max_token() const = 0;
  // Describes the data for messages: its file, its number of tokens, and its
  // largest token id with the position.
  virtual std::string Describe() const = 0;
  // Returns the block digests of the files that a coordinator could lease.
  virtual std::vector<Digest> files() const { return {}; }
  // Returns the sources that the worker draws from if nothing is leased.
  virtual std::vector<OfferedSource> sources() const { return {}; }
  // Sets the sources' positions, after Prepare. The last stage has sources().
  virtual void SetStages(const std::vector<DataStage>&) {}
  // Must be called once, before the first Read. In a run that leases its data,
  // `numbers` has the run's number for each of files(), counted from 1, or 0
  // for a file that is not part of the run. Returns INVALID_ARGUMENT if the
  // data does not suit the run.
  virtual absl::Status Prepare(const RunSettings& settings,
                               const std::vector<uint32_t>& numbers) = 0;
  // Sets the ranges that may be read from now on, in a run that leases its
  // data.
  virtual void SetGrants(const std::vector<DataGrant>&) {}
  // A source that takes the run's text gets FollowText instead of SetGrants.
  // FollowText starts to make the view's shards, and reports their progress.
  virtual bool takes_text() const { return false; }
  virtual absl::StatusOr<TextReport> FollowText(const DataView&) {
    return TextReport();
  }
  virtual bool Has(uint64_t, int64_t) const { return true; }
  // Reads `windows` sequences from position `cursor`, the number of sequences
  // drawn so far. Has must be true for them.
  virtual absl::StatusOr<Batch> Read(uint64_t cursor, int64_t windows) = 0;
  // Returns sequences for timing steps. They do not count as training data.
  virtual absl::StatusOr<Batch> Sample(int64_t windows) {
    return Read(0, windows);
  }

  std::optional<TokenFile> validation;  // Held out of the site's private text.
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_BATCH_SOURCE_H_
