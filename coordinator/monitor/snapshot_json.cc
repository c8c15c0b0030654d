// A snapshot as the status page reads it. Peer addresses are left out, because
// the page has no login and reports get passed around.
#include "common/base/utf8.h"
#include "common/base/version.h"
#include "coordinator/history/silence.h"
#include "coordinator/monitor/activity_meter.h"
#include "coordinator/monitor/run_snapshot.h"

namespace diloco {
namespace {

constexpr size_t kMaxStateBytes = 64;

nlohmann::json WorkerJson(const WorkerSnapshot& worker, absl::Duration uptime) {
  const WorkerReport& report = worker.report;
  const ProgressReport& beat = report.progress;
  return {{"name", report.name},
          {"membership", report.membership},
          {"state", Printable(beat.state.substr(0, kMaxStateBytes))},
          {"activity", Activity::kNames[CurrentActivity(report)]},
          {"booked_until", worker.booked_until},
          {"silent_seconds", absl::ToInt64Seconds(report.since_heard)},
          {"heard_since_start", HeardSinceStart(report.since_heard, uptime)},
          {"tokens", report.tokens_folded},
          {"loss", Rounded(IfMeasured(beat.loss))},
          {"tokens_per_second", Rounded(worker.tokens_per_second)},
          {"utilisation", Rounded(worker.utilisation)},
          {"ranks", IfMeasured(beat.ranks)},
          {"mfu", Rounded(IfMeasured(beat.mfu))},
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
          {"mfu", run.mfu},
          {"compression", run.compression_up},
          {"disk_free_bytes", run.disk_free_bytes},
          {"workers", std::move(workers)}};
}

}  // namespace diloco
