// Finds the run that a run file in the working directory describes. dilococtl
// uses it when nothing else gives it an address, as before the run's first
// start, so that a command never reaches another run on the default port.
#ifndef COORDINATOR_CLI_NEARBY_RUN_H_
#define COORDINATOR_CLI_NEARBY_RUN_H_

#include <optional>
#include <string>

namespace diloco {

struct NearbyRun {
  // Nobody listens on this default. It stays if the file is malformed, or if
  // several files disagree.
  std::string coordinator = "127.0.0.1:0";
  std::string credentials = "";  // The operator's directory; it may be missing.

  friend bool operator==(const NearbyRun&, const NearbyRun&) = default;
};

// Reads run.yaml in `dir`, or else its other YAML files that name a run.
// Returns nothing if there is no such file.
std::optional<NearbyRun> FindNearbyRun(const std::string& dir);

}  // namespace diloco

#endif  // COORDINATOR_CLI_NEARBY_RUN_H_
