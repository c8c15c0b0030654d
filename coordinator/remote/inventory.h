// Compares the objects in a bucket with its journal. A copy of a live bucket,
// or a store that lost writes, can have more than the journal knows, or less.
// These checks list keys and read no slice.
#ifndef COORDINATOR_REMOTE_INVENTORY_H_
#define COORDINATOR_REMOTE_INVENTORY_H_

#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/base/threads.h"
#include "common/bucket/bucket.h"
#include "common/tensor/layout.h"
#include "coordinator/core/state.h"
#include "coordinator/store/version_store.h"

namespace diloco {

// Returns the keys of uploads for rounds that `state` has not opened, and of
// versions from rounds that it has not closed. Manifests come first. Each key
// proves that the journal once went further, and a continued run might need
// that key for other content.
absl::StatusOr<Bucket::Page> ListObjectsAhead(Bucket& bucket,
                                              const State& state);
// Describes what such a key means.
std::string DescribeObjectAhead(const Bucket& bucket, const std::string& key);

// FAILED_PRECONDITION while the bucket holds only part of a restored run.
absl::Status CheckRestoreFinished(Bucket& bucket);

// Returns DATA_LOSS, with a remedy, if one of the newest objects is ahead of
// the journal. A claim would take the place of the journal's lost end, which a
// cache may still have, so this comes first.
absl::Status CheckNothingAhead(Bucket& bucket, const State& state,
                               Threads* threads);

// The check after a claim. It also returns DATA_LOSS if the next outer step
// lacks an object. It lists only the newest versions and rounds. `state` is
// empty before the run is created.
absl::Status CheckRunCanContinue(Bucket& bucket, const State& state,
                                 const VersionStore& versions,
                                 const Layout& layout, Threads* threads);

}  // namespace diloco

#endif  // COORDINATOR_REMOTE_INVENTORY_H_
