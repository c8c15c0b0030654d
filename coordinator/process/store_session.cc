#include "coordinator/process/store_session.h"

#include <cstdlib>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/notify_ready.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/metrics/process_metrics.h"
#include "coordinator/access/authority.h"
#include "coordinator/monitor/run_snapshot.h"
#include "coordinator/process/standby_check.h"
#include "coordinator/remote/inventory.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/store/journal_summary.h"

namespace diloco {
namespace {

void ExitAsDeposed(const absl::Status& why) {
  DILOCO_LOG(ERROR) << "stopping: " << why.message()
                    << ". Started again, this one stands by";
  // At once, because it must not answer or delete anything more.
  std::_Exit(1);
}

// Exit code 75 says that a later start may succeed.
absl::Status AsTemporary(const absl::Status& status) {
  return absl::IsUnavailable(status)
             ? absl::DeadlineExceededError(status.message())
             : status;
}

absl::Status CheckBeforeClaim(Mirror& mirror) {
  const MirrorOptions& options = mirror.options();
  RETURN_IF_ERROR(CheckRestoreFinished(*options.bucket));
  JournalSummary run;
  if (mirror.log().end().records() > 0) {
    ASSIGN_OR_RETURN(run, SummariseWholeJournal(options.fs, options.dir));
  }
  return CheckNothingAhead(*options.bucket, run.state, options.threads);
}

// The run continues by itself once a full bucket has been pruned.
absl::Status ProbeOnceThereIsRoom(Bucket& bucket) {
  for (bool told = false;; told = true) {
    absl::Status probed = bucket.Probe(RandomBytes);
    if (!absl::IsResourceExhausted(probed)) return probed;
    if (!told) {
      DILOCO_LOG(ERROR) << "the start waits for room in the store error=\""
                        << probed.message() << "\"";
      // The wait has no limit, and `systemctl start` must return.
      NotifyReady();
    }
    WaitForShutdown(absl::Seconds(2));
    if (ShutdownRequested()) return absl::CancelledError("asked to stop");
  }
}

// With these, alerts can tell which run a standby belongs to.
void AddStandbyMetrics(const StandbyCheck& check, const std::string& run,
                       MetricsRegistry* metrics) {
  metrics->AddCollector([&check, run] {
    std::vector<CollectedMetric> all = {RunInfoMetric(run)};
    if (const int64_t expires = check.expires(); expires != 0)
      all.push_back(
          {kExpiryMetric, kExpiryMetricHelp, {{static_cast<double>(expires)}}});
    return all;
  });
}

}  // namespace

absl::StatusOr<std::unique_ptr<StoreRun>> FetchStoreRun(
    const StoreSection& section) {
  auto store =
      StoreRun::OpenToServe(section.store, section.state_dir, section.run);
  RETURN_IF_ERROR(AsTemporary(store.status()));
  RETURN_IF_ERROR(AsTemporary(ProbeOnceThereIsRoom(*(*store)->bucket)));
  return store;
}

absl::Status WaitToLead(StoreRun& store, const RunConfig& config,
                        const StartFlags& flags) {
  Leadership& leadership = *store.leadership;
  StandbyCheck check(*store.mirror, config, flags.config_path, flags.accept);
  MetricsRegistry metrics;
  std::unique_ptr<MetricsServer> http;
  // Without --standby, a start reports what is wrong, unless it has a leader to
  // stand by for.
  bool stands_by = flags.standby;
  if (stands_by) RETURN_IF_ERROR(check.Repeat());
  bool waiting = false, warned = flags.standby && !flags.accept;
  const auto while_waiting = [&](bool active) -> absl::Status {
    if (!std::exchange(waiting, true)) {
      if (!config.listen.metrics.empty()) {
        AddProcessMetrics(&metrics);
        AddLeadershipMetrics(leadership, &metrics);
        AddStandbyMetrics(check, config.run, &metrics);
        ASSIGN_OR_RETURN(
            http,
            MetricsServer::Start(
                config.listen.metrics, &metrics, [] { return "standing by"; },
                [](const std::string& path) {
                  return ServeLeaderProbe(path, "standing by");
                },
                config.security.hosts));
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
    RETURN_IF_ERROR(check.Repeat());
    stands_by |= active;
    leadership.AnnounceStandby(check.verdict());
    return absl::OkStatus();
  };
  const auto could_serve = [&] {
    // A run moves to another name or CA in this way, as in a rolling upgrade.
    const bool moves = !flags.standby && check.only_reach_differs() &&
                       store.mirror->log().end().released();
    return !stands_by || moves || check.verdict().ok();
  };
  const auto check_run = [&store] { return CheckBeforeClaim(*store.mirror); };
  RETURN_IF_ERROR(AsTemporary(leadership.Acquire(
      {!flags.standby, while_waiting, ExitAsDeposed, could_serve, check_run})));
  DILOCO_LOG(INFO) << "leading store=" << store.bucket->name();
  return absl::OkStatus();
}

std::optional<HttpResponse> ServeLeaderProbe(const std::string& path,
                                             const std::string& why_not) {
  if (path != "/leaderz") return std::nullopt;
  if (why_not.empty()) return HttpResponse{200, "text/plain", "ok\n"};
  return HttpResponse{503, "text/plain", "not leading: " + why_not + "\n"};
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
         "Requests of this process and its workers that the store failed, "
         "after retries.",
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
