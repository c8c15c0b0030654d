// Resolves Hugging Face hub names in a run file. A run stays on the commit that
// it started with, which its state directory records.
#ifndef COORDINATOR_CONFIG_HUB_INPUTS_H_
#define COORDINATOR_CONFIG_HUB_INPUTS_H_

#include <string>

#include "absl/status/status.h"
#include "common/hub/hub.h"
#include "common/io/file_system.h"

namespace diloco {

// If `written`, the value in the run file, is a hub name, this replaces `*path`
// with the model's directory in the cache. On entry, `*path` is that value
// joined to the run file's directory `base`. `saved` is the run's copy of this
// input, and a run that has one needs no network.
absl::Status ResolveHubInput(FileSystem* fs, const std::string& written,
                             const std::string& base, const std::string& saved,
                             HubNeed need, std::string* path);

// Records the hub name and the commit beside `saved`, if `dir` came from the
// hub.
absl::Status RecordHubInput(FileSystem* fs, const std::string& dir,
                            const std::string& saved);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_HUB_INPUTS_H_
