// Checks ahead of time that a standby could take over, so that problems show
// while they can still be corrected and not when the leader fails.
#ifndef COORDINATOR_PROCESS_STANDBY_CHECK_H_
#define COORDINATOR_PROCESS_STANDBY_CHECK_H_

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "coordinator/config/config.h"
#include "coordinator/remote/mirror.h"

namespace diloco {

// Describes the run file's `keep` settings, as the file kKeepCopy stores them.
std::string DescribeKeep(const RunConfig& config);

class StandbyCheck {
 public:
  // With `accept`, edits of the run file do not fail the check.
  StandbyCheck(Mirror& mirror, RunConfig config, std::string config_path,
               bool accept)
      : mirror_(mirror),
        config_(std::move(config)),
        config_path_(std::move(config_path)),
        accept_(accept) {}

  // Checks again, and logs when the verdict changes. It returns an error only
  // if the very first check finds that the run file does not fit the run.
  absl::Status Repeat();
  const absl::Status& verdict() const { return verdict_; }
  // Returns whether it could serve, but not where the leader's workers look.
  bool only_reach_differs() const { return only_reach_differs_; }
  // Returns when the certificate expires in Unix seconds, or 0 if there is
  // none. This method is thread-safe.
  int64_t expires() const { return expires_; }

 private:
  // Returns ABORTED if the file differs only in keys that may change.
  absl::Status CheckRunFile();
  // The results of CheckMachine and CompareKeep can change while the run file
  // stays the same.
  absl::Status CheckMachine();
  void CompareKeep();

  Mirror& mirror_;
  RunConfig config_;
  const std::string config_path_;
  const bool accept_;
  // The text of the standby's run file and of the leader's settings at the last
  // check.
  std::optional<std::string> checked_;
  std::string warned_of_keep_;
  std::atomic<int64_t> expires_ = 0;
  bool only_reach_differs_ = false;
  Instant retry_at_;
  absl::Status run_file_, verdict_;
};

}  // namespace diloco

#endif  // COORDINATOR_PROCESS_STANDBY_CHECK_H_
