#include "coordinator/store_session.h"

#include <cstdlib>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/notify_ready.h"
#include "common/base/status_macros.h"
#include "common/io/file_system.h"
#include "common/metrics/process_metrics.h"
#include "coordinator/check_start.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

void ExitAsDeposed(const absl::Status& why) {
  DILOCO_LOG(ERROR) << "stopping: " << why.message()
                    << ". Started again, this one stands by";
  // At once, because it must not answer or delete anything more.
  std::_Exit(1);
}

// Finds a run file that does not fit the run while it can still be corrected,
// and not when the leader has failed.
class RunFileCheck {
 public:
  RunFileCheck(Mirror& mirror, const StartFlags& flags)
      : mirror_(mirror), flags_(flags) {}

  // Checks again if this run file or the leader's has changed.
  void Repeat() {
    const std::string files =
        ReadFile(fs_, flags_.config_path).value_or("") +
        ReadFile(fs_, JoinPath(mirror_.options().dir, kRunFileSettings))
            .value_or("");
    if (files == checked_ || !mirror_.CopyManifests().ok()) return;
    const bool first = !std::exchange(checked_, files).has_value();
    const absl::Status status = Check();
    passed_ = status.ok();
    if (first && !absl::IsAborted(status)) first_failure_ = status;
    if (passed_ || !first_failure_.ok()) return;
    DILOCO_LOG(ERROR)
        << "this standby could not take over; give it the leader's run file: "
        << status.message();
  }

  bool passed() const { return passed_; }
  const absl::Status& first_failure() const { return first_failure_; }

 private:
  // ABORTED if the file differs only in keys that may change.
  absl::Status Check() const {
    ASSIGN_OR_RETURN(const LoadedRun loaded,
                     LoadRunConfig(fs_, flags_.config_path));
    ASSIGN_OR_RETURN(const std::vector<std::string> edits,
                     CheckStart(fs_, loaded.config));
    return edits.empty() || flags_.accept ? absl::OkStatus()
                                          : absl::AbortedError(edits[0]);
  }

  FileSystem* const fs_ = FileSystem::Posix();
  Mirror& mirror_;
  const StartFlags& flags_;
  std::optional<std::string> checked_;
  bool passed_ = true;
  absl::Status first_failure_;
};

// Exit code 75 says that a later start may succeed.
absl::Status AsTemporary(const absl::Status& status) {
  return absl::IsUnavailable(status)
             ? absl::DeadlineExceededError(status.message())
             : status;
}

}  // namespace

absl::StatusOr<std::unique_ptr<StoreRun>> FetchStoreRun(
    const StoreSection& section) {
  auto store = StoreRun::Open(section.store, section.state_dir, section.run);
  RETURN_IF_ERROR(AsTemporary(store.status()));
  RETURN_IF_ERROR(AsTemporary((*store)->bucket->Probe(RandomBytes)));
  return store;
}

absl::Status WaitToLead(StoreRun& store, const RunConfig& config,
                        const StartFlags& flags) {
  Leadership& leadership = *store.leadership;
  MetricsRegistry metrics;
  std::unique_ptr<MetricsServer> http;
  RunFileCheck check(*store.mirror, flags);
  bool waiting = false, warned = flags.standby && !flags.accept;
  const auto while_waiting = [&](bool active) -> absl::Status {
    if (!std::exchange(waiting, true)) {
      if (!config.listen.metrics.empty()) {
        AddProcessMetrics(&metrics);
        AddLeadershipMetrics(leadership, &metrics);
        ASSIGN_OR_RETURN(http,
                         MetricsServer::Start(config.listen.metrics, &metrics,
                                              [] { return "standing by"; }));
      }
      NotifyReady();
      DILOCO_LOG(INFO) << "standing by store=" << store.bucket->name()
                       << " takeover_after=" << config.store.takeover_after
                       << (store.mirror->HasRun()
                               ? ""
                               : " note=\"the run does not exist yet\"");
    }
    if (active && !std::exchange(warned, true)) {
      DILOCO_LOG(WARNING)
          << "another coordinator leads this run; this one is its standby"
          << (flags.accept ? ", so --accept has no effect until that one stops"
                           : "");
    }
    if (store.mirror->HasRun()) check.Repeat();
    RETURN_IF_ERROR(check.first_failure());
    // The leader then reports that it has no standby to rely on.
    if (check.passed()) leadership.AnnounceStandby();
    return absl::OkStatus();
  };
  RETURN_IF_ERROR(AsTemporary(
      leadership.Acquire({!flags.standby, while_waiting, ExitAsDeposed})));
  DILOCO_LOG(INFO) << "leading store=" << store.bucket->name();
  return absl::OkStatus();
}

void AddLeadershipMetrics(const Leadership& leadership,
                          MetricsRegistry* metrics) {
  metrics->AddCollector([&leadership] {
    const Leadership::Report report = leadership.report();
    std::vector<CollectedMetric> all = {
        {"diloco_coordinator_leader",
         "1 while this process leads the run, and 0 while it stands by. Only "
         "with a store.",
         {{report.leads ? 1.0 : 0.0}}},
        {"diloco_coordinator_store_errors_total",
         "Requests of this process that the store failed, after retries.",
         {{static_cast<double>(report.errors)}}}};
    if (report.leads) {
      all.push_back(
          {"diloco_coordinator_standby_present",
           "1 if the leader has heard of a standby lately. Only with a store.",
           {{report.standby == Leadership::Report::kPresent ? 1.0 : 0.0}}});
    } else {
      all.push_back(
          {"diloco_coordinator_leader_silence_seconds",
           "On a standby, the time since it last saw the leader at work.",
           {{absl::ToDoubleSeconds(report.leader_silence)}}});
    }
    return all;
  });
}

}  // namespace diloco
