// The training files that a run leases, out of its manifest.
#ifndef COORDINATOR_CONFIG_LEASED_FILES_H_
#define COORDINATOR_CONFIG_LEASED_FILES_H_

#include <cstdint>
#include <vector>

#include "absl/status/statusor.h"
#include "common/config/values.h"
#include "common/data/data_range.h"
#include "common/data/dataset_manifest.h"

namespace diloco {

// The files of each pattern, and its share; a file is of the first that matches
// its name. The error names a file or a pattern without the other.
absl::StatusOr<std::vector<DataSource>> SourcesOf(
    const std::vector<DataFile>& files, const Weights& mixture);

// In the manifest's order. `vocab` 0: not known, and not checked. The error
// names the file: a bad digest, an id that the model does not have, content
// that another one has too; or says that there is no window at all.
absl::StatusOr<std::vector<DataFile>> FilesToLease(
    const DatasetManifest& manifest, int64_t vocab, uint32_t seq_len);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_LEASED_FILES_H_
