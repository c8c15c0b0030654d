// Finds what would keep a standby from serving while it can still be corrected,
// and not when the leader has failed.
#ifndef COORDINATOR_STANDBY_CHECK_H_
#define COORDINATOR_STANDBY_CHECK_H_

#include <optional>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "coordinator/config/config.h"
#include "coordinator/remote/mirror.h"

namespace diloco {

// Returns the text of kKeepCopy for this run file.
std::string DescribeKeep(const RunConfig& config);

class StandbyCheck {
 public:
  // With `accept`, edits of the run file are no obstacle.
  StandbyCheck(Mirror& mirror, RunConfig config, std::string config_path,
               bool accept)
      : mirror_(mirror),
        config_(std::move(config)),
        config_path_(std::move(config_path)),
        accept_(accept) {}

  // Checks again, and logs when the verdict changes. It returns an error only
  // if the run file is not that of the run from the start.
  absl::Status Repeat();
  bool passed() const { return verdict_.ok(); }

 private:
  // Returns ABORTED if the file differs only in keys that may change.
  absl::Status CheckRunFile();
  void CompareKeep();

  Mirror& mirror_;
  RunConfig config_;
  const std::string config_path_;
  const bool accept_;
  // This has the text of both run files at the last check.
  std::optional<std::string> checked_;
  std::string warned_of_keep_;
  Instant retry_at_;
  absl::Status run_file_, verdict_;
};

}  // namespace diloco

#endif  // COORDINATOR_STANDBY_CHECK_H_
