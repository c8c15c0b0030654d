// A snapshot as Prometheus metrics. Workers that are gone have no series, so
// the number of series follows the size of the run and not its age.
#include <utility>

#include "coordinator/monitor/activity_meter.h"
#include "coordinator/monitor/run_snapshot.h"

namespace diloco {
namespace {

using Samples = std::vector<CollectedMetric::Sample>;

Samples One(double value) { return {{value}}; }

Samples PhaseSamples(RunPhase phase) {
  Samples samples;
  for (int i = 0; i < std::ssize(kRunPhaseNames); ++i) {
    samples.push_back({i == static_cast<int>(phase) ? 1.0 : 0.0,
                       {{"phase", kRunPhaseNames[i]}}});
  }
  return samples;
}

Samples HealthSamples(const std::vector<HealthFinding>& findings) {
  Samples samples;
  for (const char* name : HealthFinding::kNames)
    samples.push_back({0, {{"kind", name}}});
  for (const HealthFinding& finding : findings) ++samples[finding.kind].value;
  return samples;
}

Samples TextWaitSamples(const std::vector<HealthFinding>& findings) {
  std::map<Labels, double> workers;
  for (const HealthFinding& finding : findings) ++workers[finding.wait_labels];
  Samples samples;
  for (const auto& [labels, count] : workers) {
    if (!labels.empty()) samples.push_back({count, labels});
  }
  return samples;
}

Samples SetLossSamples(const std::optional<EvalResult>& eval) {
  Samples samples;
  if (!eval.has_value()) return samples;
  for (const auto& [name, loss] : eval->sets)
    samples.push_back({loss, {{"set", name}}});
  return samples;
}

// A site that has left keeps its losses, so that a finished run shows them.
Samples SiteLossSamples(const std::vector<WorkerSnapshot>& workers) {
  Samples samples;
  for (const WorkerSnapshot& snapshot : workers) {
    const WorkerReport& worker = snapshot.report;
    if (!worker.validation.has_value()) continue;
    const SiteLosses& losses = *worker.validation;
    for (const auto& [which, loss] :
         {std::pair("first", losses.first), std::pair("best", losses.best),
          std::pair("newest", losses.newest)})
      samples.push_back({loss, {{"worker", worker.name}, {"which", which}}});
  }
  return samples;
}

std::vector<CollectedMetric> RunMetrics(const RunSnapshot& run) {
  const StatusReport& status = run.status;
  return {
      RunInfoMetric(status.run),
      {"diloco_coordinator_phase",
       "1 for the phase that the run is in, and 0 for the others.",
       PhaseSamples(status.phase)},
      {"diloco_coordinator_eval_set_loss",
       "Loss of the latest evaluated model version on each of eval.sets, in "
       "nats per token.",
       SetLossSamples(status.eval)},
      {"diloco_coordinator_site_validation_loss",
       "The first, best and newest loss of the global model on each site's own "
       "validation data, in nats per token.",
       SiteLossSamples(run.workers)},
      {"diloco_coordinator_health_findings",
       "Findings on the run's health, by kind; 0 in a healthy run. dilococtl "
       "status gives their causes.",
       HealthSamples(status.health)},
      {"diloco_coordinator_workers_awaiting_text",
       "Workers that wait for an entry of data.text, which is slow, "
       "unavailable or damaged.",
       TextWaitSamples(status.health)},
      {"diloco_coordinator_target_tokens", "Tokens after which the run ends.",
       One(status.train_tokens)},
      {"diloco_coordinator_progress_ratio",
       "Share of the target tokens that has been trained.", One(run.progress)},
      {"diloco_coordinator_remaining_seconds",
       "Time until the target is reached at the current throughput.",
       One(run.seconds_left)},
      {"diloco_coordinator_tokens_per_second",
       "Throughput of the whole run over the last few rounds.",
       One(run.tokens_per_second)},
      {"diloco_coordinator_utilisation_ratio",
       "Share of the workers' time spent on inner steps over the last few "
       "rounds.",
       One(run.utilisation)},
      {"diloco_coordinator_kept_time_ratio",
       "Share of the workers' time spent on inner steps whose progress was "
       "kept, over the last few rounds.",
       One(IfMeasured(run.status.kept_share))},
      {"diloco_coordinator_train_loss",
       "Mean training loss of the latest round, in nats per token.",
       One(run.train_loss)},
      {"diloco_coordinator_pseudogradient_norm",
       "Mean L2 norm of the pseudo-gradients in the latest round.",
       One(run.norm)},
      {"diloco_coordinator_last_outer_step_timestamp_seconds",
       "Unix time at which the latest model version was published.",
       One(run.last_outer_step)},
      {"diloco_coordinator_last_progress_timestamp_seconds",
       "Unix time since which the run has been running without a new model "
       "version. A pause or a restart resets it.",
       One(run.last_progress)},
      {"diloco_coordinator_round_period_seconds",
       "Mean time from one round to the next over the last few rounds.",
       One(run.round_seconds)},
      {"diloco_coordinator_round_phase_seconds",
       "Time that the latest round spent waiting for the first update, waiting "
       "for the other updates, and on the outer step.",
       {{run.phases.first_update, {{"phase", "first_update"}}},
        {run.phases.other_updates, {{"phase", "other_updates"}}},
        {run.phases.outer_step, {{"phase", "outer_step"}}}}},
      {"diloco_coordinator_compression_ratio",
       "Size in fp32 divided by encoded size, for the latest update (up) and "
       "model change (down). Excludes zstd on the wire.",
       {{run.compression_up, {{"direction", "up"}}},
        {run.compression_down, {{"direction", "down"}}}}},
      {"diloco_coordinator_disk_free_bytes",
       "Free space on the file system of the state directory.",
       One(run.disk_free_bytes)},
      {"diloco_coordinator_disk_required_bytes",
       "Free space that is needed to open a round, including keep.free_space.",
       One(status.reserved_bytes)},
  };
}

struct WorkerMetric {
  const char* name;
  const char* help;
  Samples (*samples)(const WorkerSnapshot& w);
};

constexpr WorkerMetric kWorkerMetrics[] = {
    {"diloco_coordinator_worker_heartbeat_age_seconds",
     "Time since the coordinator last heard from the worker, at most its own "
     "uptime.",
     [](const WorkerSnapshot& w) {
       return One(absl::ToDoubleSeconds(w.report.since_heard));
     }},
    {"diloco_coordinator_worker_holdup_seconds_total",
     "Time for which a round that had at least half of its updates waited for "
     "this worker.",
     [](const WorkerSnapshot& w) { return One(w.holdup_seconds); }},
    {"diloco_coordinator_worker_activity_seconds_total",
     "The worker's time, by activity. A transfer that overlaps inner steps "
     "counts as training.",
     [](const WorkerSnapshot& w) {
       Samples samples;
       for (size_t kind = 0; kind < w.activity.size(); ++kind) {
         samples.push_back(
             {w.activity[kind], {{"activity", Activity::kNames[kind]}}});
       }
       return samples;
     }},
    {"diloco_coordinator_worker_utilisation_ratio",
     "Share of the worker's time spent on inner steps over the last few "
     "rounds.",
     [](const WorkerSnapshot& w) { return One(w.utilisation); }},
    {"diloco_coordinator_worker_tokens_per_second",
     "The worker's throughput during inner steps.",
     [](const WorkerSnapshot& w) { return One(w.tokens_per_second); }},
    {"diloco_coordinator_worker_ranks",
     "Processes in the worker's island; 1 for a single process.",
     [](const WorkerSnapshot& w) {
       return One(std::max(w.report.progress.ranks, 1u));
     }},
    {"diloco_coordinator_worker_mfu_ratio",
     "Model FLOPs utilisation of the worker's latest inner step.",
     [](const WorkerSnapshot& w) {
       return One(IfMeasured(w.report.progress.mfu));
     }},
    {"diloco_coordinator_worker_device_memory_bytes",
     "Peak memory that the worker has used on its device.",
     [](const WorkerSnapshot& w) {
       return One(IfMeasured(w.report.progress.device_memory_bytes));
     }},
    {"diloco_coordinator_worker_device_memory_capacity_bytes",
     "Total memory of the worker's device.",
     [](const WorkerSnapshot& w) {
       return One(IfMeasured(w.report.progress.device_memory_total_bytes));
     }},
    {"diloco_coordinator_worker_grad_norm",
     "Gradient norm of the worker's latest inner step, before clipping.",
     [](const WorkerSnapshot& w) {
       return One(IfMeasured(w.report.progress.grad_norm));
     }},
    {"diloco_coordinator_worker_expert_load_ratio",
     "Recent load of the worker's busiest expert, as a multiple of an even "
     "share.",
     [](const WorkerSnapshot& w) {
       return One(IfMeasured(w.report.progress.Metric(kExpertLoadMetric)));
     }},
    {"diloco_coordinator_worker_pseudogradient_norm",
     "L2 norm of the worker's latest pseudo-gradient.",
     [](const WorkerSnapshot& w) { return One(w.norm); }},
    {"diloco_coordinator_worker_sync_phase_seconds",
     "Duration of each phase of the worker's latest synchronisation. For the "
     "download, only the part that inner steps did not hide.",
     [](const WorkerSnapshot& w) {
       const ProgressReport& beat = w.report.progress;
       return Samples{
           {IfMeasured(beat.encode_seconds), {{"phase", "encode"}}},
           {IfMeasured(w.report.upload_seconds), {{"phase", "upload"}}},
           {beat.version > 0 ? beat.download_seconds : kNotKnown,
            {{"phase", "download"}}},
           {IfMeasured(beat.apply_seconds), {{"phase", "apply"}}}};
     }},
};

CollectedMetric WorkersUp(const RunSnapshot& run) {
  CollectedMetric metric = {"diloco_coordinator_worker_up",
                            "1 if the worker sends heartbeats, and 0 if it is "
                            "silent or lost. Absent once it has left."};
  for (const WorkerSnapshot& worker : run.workers) {
    const WorkerReport& report = worker.report;
    if (!IsPresent(report) && report.membership != "lost") continue;
    metric.samples.push_back(
        {report.membership == "active" ? 1.0 : 0.0, {{"worker", report.name}}});
  }
  return metric;
}

}  // namespace

CollectedMetric RunInfoMetric(const std::string& run) {
  return {"diloco_coordinator_run_info",
          "Always 1. The label is the run's name.",
          {{1, {{"run", run}}}}};
}

std::vector<CollectedMetric> SnapshotMetrics(const RunSnapshot& run) {
  std::vector<CollectedMetric> metrics = RunMetrics(run);
  metrics.push_back(WorkersUp(run));
  for (const WorkerMetric& spec : kWorkerMetrics) {
    metrics.push_back({spec.name, spec.help});
    for (const WorkerSnapshot& worker : run.workers) {
      if (!IsPresent(worker.report)) continue;
      for (CollectedMetric::Sample& sample : spec.samples(worker)) {
        sample.labels["worker"] = worker.report.name;
        metrics.back().samples.push_back(std::move(sample));
      }
    }
  }
  return metrics;
}

}  // namespace diloco
