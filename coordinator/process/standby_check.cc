#include "coordinator/process/standby_check.h"

#include <algorithm>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/host_port.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/corpus/run_text.h"
#include "common/io/file_system.h"
#include "coordinator/access/authority.h"
#include "coordinator/reach.h"
#include "coordinator/remote/store_run.h"
#include "coordinator/serving_plan.h"
#include "coordinator/start/check_start.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr absl::Duration kRetryRunFile = absl::Seconds(30);

}  // namespace

std::string DescribeKeep(const RunConfig& config) {
  return absl::StrCat("keep.last ", config.keep.last, " and keep.every ",
                      config.keep.every,
                      config.keep.in_rounds ? " rounds" : "");
}

// The `keep` settings may change at any restart, so a difference is only a
// warning.
void StandbyCheck::CompareKeep() {
  const std::string own = DescribeKeep(config_);
  const std::string leaders =
      ReadFile(FileSystem::Posix(), JoinPath(mirror_.options().dir, kKeepCopy))
          .value_or(own);
  if (leaders == own ||
      std::exchange(warned_of_keep_, leaders + own) == leaders + own)
    return;
  DILOCO_LOG(WARNING)
      << "the leader has " << Printable(leaders) << ", but this run file has "
      << own << "; a takeover would change which new versions are kept";
}

absl::Status StandbyCheck::CheckMachine() {
  const std::optional<Reach> leader = Reach::FromText(
      ReadFile(FileSystem::Posix(), JoinPath(mirror_.options().dir, kReachCopy))
          .value_or(""));
  std::string control = config_.listen.control;
  // Until a leader has said where it listens, it may hold the same port.
  if (!leader.has_value() || MayHoldPort(*leader, config_))
    control = ReplacePort(control, 0);
  RETURN_IF_ERROR(UnlockKeys(config_));
  ASSIGN_OR_RETURN(const ServingPlan plan, PlanServing(config_, control));
  if (const std::optional<Authority>& tls = plan.authority) {
    expires_ =
        absl::ToUnixSeconds(std::min(tls->ca_expires, tls->server_expires));
    RETURN_IF_ERROR(CheckIsValidYet(*tls, mirror_.options().clock->WallTime()));
  }
  RETURN_IF_ERROR(CheckCacheDisk(config_));
  if (config_.data.text != nullptr)
    RETURN_IF_ERROR(
        WithContext(CheckLocalText(FileSystem::Posix(), *config_.data.text),
                    "it needs a copy of data.text"));
  if (!leader.has_value()) return absl::OkStatus();
  absl::Status reach = CheckSameReach(*leader, config_, plan.authority);
  only_reach_differs_ = !reach.ok();
  return reach;
}

absl::Status StandbyCheck::CheckRunFile() {
  FileSystem* const fs = FileSystem::Posix();
  ASSIGN_OR_RETURN(LoadedRun loaded, LoadRunConfig(fs, config_path_));
  config_ = std::move(loaded.config);
  ASSIGN_OR_RETURN(const std::vector<std::string> edits,
                   CheckStart(fs, config_));
  return edits.empty() || accept_ ? absl::OkStatus()
                                  : absl::AbortedError(edits[0]);
}

absl::Status StandbyCheck::Repeat() {
  FileSystem* const fs = FileSystem::Posix();
  const std::string files =
      ReadFile(fs, config_path_).value_or("") +
      ReadFile(fs, JoinPath(mirror_.options().dir, kRunFileSettings))
          .value_or("");
  const Instant now = mirror_.options().clock->Now();
  if (mirror_.HasRun() &&
      (files != checked_ || (!run_file_.ok() && now >= retry_at_))) {
    const bool first = !std::exchange(checked_, files).has_value();
    run_file_ = CheckRunFile();
    if (first && !absl::IsAborted(run_file_)) RETURN_IF_ERROR(run_file_);
    // The cause may also be the cache, or a file that the run file names.
    if (!run_file_.ok()) mirror_.Reopen();
    retry_at_ = now + kRetryRunFile;
  }
  CompareKeep();
  only_reach_differs_ = false;
  const absl::Status verdict =
      run_file_.ok() ? CheckMachine()
                     : WithContext(run_file_, "give it the leader's run file");
  if (std::exchange(verdict_, verdict) == verdict) return absl::OkStatus();
  if (verdict.ok()) {
    DILOCO_LOG(INFO) << "this standby can take over again";
  } else {
    DILOCO_LOG(ERROR) << "this standby could not take over; "
                      << verdict.message();
  }
  return absl::OkStatus();
}

}  // namespace diloco
