// Theta and outer state of one fragment, brought from version to version with
// what a state directory holds: the same arithmetic as the coordinator's, and
// no file is written.
#ifndef COORDINATOR_OFFLINE_REPLAY_H_
#define COORDINATOR_OFFLINE_REPLAY_H_

#include <cstdint>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/versions/replayer.h"

namespace diloco {

// Values of the image of `version`. NOT_FOUND: that version has no image, or
// retention took it. INVALID_ARGUMENT: a file is not what the journal records.
absl::StatusOr<FragmentValues> LoadImage(const RunArchive& archive,
                                         uint32_t fragment, uint64_t version);

// A replayer for the step to `version`. NOT_FOUND if that version's blob is
// gone, because only the blob tells the downlink's codec.
absl::StatusOr<Replayer> ReplayerTo(RunArchive& archive, uint32_t fragment,
                                    uint64_t version);
// As Replayer::Advance.
absl::Status Advance(RunArchive& archive, uint32_t fragment,
                     FragmentValues* values);

// Adds the change that leads to `version`, without comparing any digest.
absl::Status AddChange(const PartReader& blob, uint64_t version,
                       absl::Span<float> theta);
// Applies the update blob of the next version to theta; the outer state is
// undefined then. Checks the blob's digest and theta's.
absl::Status ApplyBlob(const RunArchive& archive, uint32_t fragment,
                       FragmentValues* values);

// The newest image at or before `version` and folds from there. The error of
// the last attempt when no kept image leads there.
absl::StatusOr<FragmentValues> ValuesAt(RunArchive& archive, uint32_t fragment,
                                        uint64_t version);

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_REPLAY_H_
