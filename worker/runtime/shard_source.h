// Training batches of an agent from token shards: from its own, in an order
// that the run's seed and the worker's name give, or from those that the
// coordinator leases. Used by `diloco-worker run` and `simulate`: the same
// files, run and name give the same batches.
#ifndef WORKER_RUNTIME_SHARD_SOURCE_H_
#define WORKER_RUNTIME_SHARD_SOURCE_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "common/config/values.h"
#include "common/io/file_system.h"
#include "worker/runtime/agent.h"

namespace diloco {

// Opens the file, or all files that match a pattern (FindTokenFiles), which are
// drawn from as one. `format` is that of a file
// without a header.
absl::StatusOr<std::unique_ptr<BatchSource>> OpenShardSource(
    FileSystem* fs, const std::string& path, TokenFormat format,
    const std::string& worker);
// The same of several, each of which gives the share of all windows that its
// weight says (MixedOrder), and begins again when it is used up. Reports
// show `name`, if given, instead of a path.
absl::StatusOr<std::unique_ptr<BatchSource>> OpenMixedSource(
    FileSystem* fs, const Weights& mixture, TokenFormat format,
    const std::string& worker, const std::string& name = "");
// The training files of the dataset.json in `dir`; a run that leases nothing
// takes one only, so there must not be more.
absl::StatusOr<std::unique_ptr<BatchSource>> OpenDirectorySource(
    FileSystem* fs, const std::string& dir, const std::string& worker);

}  // namespace diloco

#endif  // WORKER_RUNTIME_SHARD_SOURCE_H_
