// Adds an automatic export to its directory, and deletes the oldest ones. Only
// the lineage that wrote an export deletes it. After a rollback or a restore,
// an earlier lineage's export may be the only copy of a better model.
#ifndef COORDINATOR_EXPORT_EXPORT_ROTATION_H_
#define COORDINATOR_EXPORT_EXPORT_ROTATION_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "common/io/file_system.h"

namespace diloco {

inline constexpr char kLatestExport[] = "latest";

struct ExportRotation {
  std::string dir;
  std::string run;
  std::string lineage;
  uint32_t keep = 0;  // The number of the lineage's exports to keep.
};

// Moves the directory `written` to the name of `version`, and links it as the
// latest. Another lineage's export of that name gets the suffix ".earlier-N".
absl::Status RotateExports(FileSystem* fs, const ExportRotation& rotation,
                           const std::string& written, uint64_t version);

}  // namespace diloco

#endif  // COORDINATOR_EXPORT_EXPORT_ROTATION_H_
