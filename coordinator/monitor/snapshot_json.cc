// A snapshot as the status page reads it. Peer addresses are left out, because
// the page has no login and reports get passed around.
#include <algorithm>
#include <cstdint>

#include "common/base/utf8.h"
#include "common/base/version.h"
#include "coordinator/history/figures.h"
#include "coordinator/history/silence.h"
#include "coordinator/monitor/activity_meter.h"
#include "coordinator/monitor/run_snapshot.h"

namespace diloco {
namespace {

constexpr size_t kMaxStateBytes = 64;

nlohmann::json WorkerJson(const WorkerSnapshot& worker, absl::Duration uptime) {
  const WorkerReport& report = worker.report;
  const ProgressReport& beat = report.progress;
  const SiteLosses own = report.validation.value_or(
      SiteLosses{.first = kNotKnown, .best = kNotKnown, .newest = kNotKnown});
  return {{"name", report.name},
          {"membership", report.membership},
          {"state", Printable(beat.state.substr(0, kMaxStateBytes))},
          {"activity", Activity::kNames[CurrentActivity(report)]},
          {"booked_until", worker.booked_until},
          {"silent_seconds", absl::ToInt64Seconds(report.since_heard)},
          {"heard_since_start", HeardSinceStart(report.since_heard, uptime)},
          {"tokens", report.tokens_folded},
          {"loss", Rounded(IfMeasured(beat.loss))},
          {"validation_first", Rounded(own.first)},
          {"validation_best", Rounded(own.best)},
          {"validation_newest", Rounded(own.newest)},
          {"tokens_per_second", Rounded(worker.tokens_per_second)},
          {"utilisation", Rounded(worker.utilisation)},
          {"ranks", IfMeasured(beat.ranks)},
          {"mfu", Rounded(IfMeasured(beat.mfu))},
          {"expert_load", Rounded(IfMeasured(beat.Metric(kExpertLoadMetric)))},
          {"memory_bytes",
           IfMeasured(static_cast<double>(beat.device_memory_bytes))},
          {"upload_seconds", Rounded(IfMeasured(report.upload_seconds))},
          {"holdup_seconds", std::isnan(worker.booked_until)
                                 ? kNotKnown
                                 : Rounded(worker.holdup_seconds)}};
}

nlohmann::json NextRoundJson(const StatusReport& status) {
  const StatusReport::Fragment* const round = NextRound(status);
  if (round == nullptr) return nullptr;
  return {{"received", round->delivered},
          {"expected", round->leased},
          {"deadline_seconds",
           absl::ToDoubleSeconds(round->deadline - round->open_for)}};
}

// Returns the steps of the longest lease that an open round waits for, which is
// the sync interval in force. It is 0 between rounds.
uint32_t LongestLease(const StatusReport& status) {
  uint32_t longest = 0;
  for (const StatusReport::Fragment& fragment : status.fragments) {
    for (const auto& [name, steps] : fragment.awaited) {
      longest = std::max(longest, steps);
    }
  }
  return longest;
}

// Compares the workers' bytes in both directions with those of a ring
// all-reduce of fp32 gradients at every step, as `dilococtl report` does.
nlohmann::json TrafficJson(const RunSnapshot& run) {
  double workers = 0;
  double steps = 0;
  double bytes = 0;
  for (const WorkerSnapshot& worker : run.workers) {
    if (worker.report.rounds_folded == 0) continue;
    const ProgressReport& progress = worker.report.progress;
    workers += 1;
    steps += static_cast<double>(progress.inner_steps);
    bytes += static_cast<double>(progress.bytes_sent) +
             static_cast<double>(progress.bytes_received);
  }
  if (workers < 2 || steps == 0 || bytes == 0) return nullptr;
  const double each_way = AllReduceBytes(
      static_cast<double>(run.status.parameters), workers, steps);
  return {{"bytes", bytes}, {"synchronous_bytes", 2 * each_way}};
}

}  // namespace

nlohmann::json SnapshotJson(const RunSnapshot& run) {
  nlohmann::json workers = nlohmann::json::array();
  for (const WorkerSnapshot& worker : run.workers) {
    workers.push_back(WorkerJson(worker, run.status.uptime));
  }
  nlohmann::json health = nlohmann::json::array();
  for (const HealthFinding& finding : run.status.health) {
    health.push_back({{"kind", HealthFinding::kNames[finding.kind]},
                      {"worker", finding.worker},
                      {"advice", finding.is_advice()},
                      {"text", Printable(finding.text)}});
  }
  return {{"time", run.time},
          {"build", BuildVersion()},
          {"run", run.status.run},
          {"phase", kRunPhaseNames[static_cast<int>(run.status.phase)]},
          {"headline", run.headline.text},
          {"warning", run.headline.warning},
          {"health", std::move(health)},
          {"round", NextRoundJson(run.status)},
          {"history_revision", run.history_revision},
          {"history_complete", run.history_complete},
          {"parameters", run.status.parameters},
          {"tokens", run.status.folded_tokens},
          {"target_tokens", run.status.train_tokens},
          {"progress", run.progress},
          {"seconds_left", run.seconds_left},
          {"tokens_per_second", run.tokens_per_second},
          {"round_seconds", run.round_seconds},
          {"utilisation", run.utilisation},
          {"kept_share", IfMeasured(run.status.kept_share)},
          {"mfu", run.mfu},
          {"interval", IfMeasured(LongestLease(run.status))},
          {"traffic", TrafficJson(run)},
          {"compression", run.compression_up},
          {"disk_free_bytes", run.disk_free_bytes},
          {"workers", std::move(workers)}};
}

}  // namespace diloco
