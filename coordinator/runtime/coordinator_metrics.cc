#include "coordinator/runtime/coordinator_metrics.h"

namespace diloco {
namespace {

constexpr char kRounds[] = "diloco_coordinator_rounds_total";
constexpr char kRoundsHelp[] =
    "Rounds that closed or were extended, by result.";
constexpr char kUpdates[] = "diloco_coordinator_updates_total";
constexpr char kUpdatesHelp[] = "Worker updates, by result.";

// Of each worker's newest update that a round closed with or refused.
constexpr char kUpdateNorm[] = "diloco_coordinator_update_norm_per_lr";
constexpr char kUpdateNormHelp[] =
    "Norm of the worker's latest pseudo-gradient, divided by the sum of its "
    "learning rates. screen.norm checks this value.";

constexpr char kLeases[] = "diloco_coordinator_leases_total";
constexpr char kLeasesHelp[] =
    "Round leases granted, by kind. A round waits for opened leases, but not "
    "for late ones.";

const std::vector<double> kSeconds = {0.01, 0.03, 0.1, 0.3, 1,    3,
                                      10,   30,   100, 300, 1000, 3000};

struct WorkerSeries {
  const char* name;
  const char* help;
  // Returns nothing until the worker has measured the value.
  std::optional<double> (*value)(const ProgressReport&);
};
constexpr WorkerSeries kWorkerSeries[] = {
    {"diloco_coordinator_worker_loss",
     "Loss of the worker's latest inner step, in nats per token.",
     [](const ProgressReport& progress) {
       return progress.loss != 0 ? std::optional(progress.loss) : std::nullopt;
     }},
    {"diloco_coordinator_worker_inner_steps",
     "Inner steps that the worker has taken.",
     [](const ProgressReport& progress) {
       return std::optional<double>(progress.inner_steps);
     }},
    {"diloco_coordinator_worker_step_seconds",
     "Mean duration of the worker's inner steps in this sync interval.",
     [](const ProgressReport& progress) {
       return progress.step_seconds > 0 ? std::optional(progress.step_seconds)
                                        : std::nullopt;
     }},
    {"diloco_coordinator_worker_learning_rate",
     "Learning rate of the worker's latest inner step.",
     [](const ProgressReport& progress) {
       return progress.loss != 0 || progress.lr != 0
                  ? std::optional(progress.lr)
                  : std::nullopt;
     }},
    {"diloco_coordinator_worker_skipped_steps",
     "Steps that the worker skipped because the loss or gradient was not "
     "finite.",
     [](const ProgressReport& progress) {
       return std::optional<double>(progress.skipped_steps);
     }},
};

std::map<ProbeVerdict::Kind, Counter*> AddProbes(MetricsRegistry* registry) {
  using Kind = ProbeVerdict::Kind;
  std::map<Kind, Counter*> counters;
  for (const auto& [kind, result] :
       {std::pair{Kind::kAgrees, "agrees"},
        std::pair{Kind::kDiffers, "refused"},
        std::pair{Kind::kNotCompared, "not_compared"}}) {
    counters[kind] = registry->AddCounter(
        "diloco_coordinator_probes_total",
        "Loss checks of joining workers, by result.", {{"result", result}});
  }
  return counters;
}

std::map<Screen, Counter*> AddScreens(MetricsRegistry* registry) {
  std::map<Screen, Counter*> counters;
  for (const Screen screen : kScreens) {
    counters[screen] =
        registry->AddCounter("diloco_coordinator_updates_screened_total",
                             "Rejected updates, by the check that failed.",
                             {{"screen", ScreenName(screen)}});
  }
  return counters;
}

std::map<Membership, Gauge*> AddMemberships(MetricsRegistry* registry) {
  std::map<Membership, Gauge*> gauges;
  for (const Membership membership :
       {Membership::kActive, Membership::kLost, Membership::kLeft,
        Membership::kEvicted}) {
    gauges[membership] = registry->AddGauge(
        "diloco_coordinator_workers", "Workers, by membership state.",
        {{"state", MembershipName(membership)}});
  }
  return gauges;
}

std::map<std::string, Gauge*> AddDataWindows(MetricsRegistry* registry) {
  std::map<std::string, Gauge*> gauges;
  for (const char* state : {"folded", "held", "away", "returned"}) {
    gauges[state] = registry->AddGauge(
        "diloco_coordinator_data_windows",
        "Training sequences that the coordinator has leased, by state.",
        {{"state", state}});
  }
  return gauges;
}

}  // namespace

CoordinatorMetrics::CoordinatorMetrics(MetricsRegistry* registry)
    : received_bytes(registry->AddCounter(
          "diloco_coordinator_received_bytes_total",
          "Bytes of updates received from workers, including framing.")),
      sent_bytes(registry->AddCounter(
          "diloco_coordinator_sent_bytes_total",
          "Bytes of files sent to workers, including framing.")),
      digest_mismatches(
          registry->AddCounter("diloco_coordinator_digest_mismatches_total",
                               "Times that a worker's copy of the global model "
                               "did not match the published digest.")),
      duplicates(registry->AddCounter(kUpdates, kUpdatesHelp,
                                      {{"result", "duplicate"}})),
      images_passed_over(registry->AddCounter(
          "diloco_coordinator_images_passed_over_total",
          "Unusable snapshots that recovery replaced with an older snapshot "
          "and a replay of the updates.")),
      fold_seconds(
          registry->AddHistogram("diloco_coordinator_fold_seconds",
                                 "Duration of an outer step, from the close of "
                                 "the round until its files are durable.",
                                 kSeconds)),
      journal_records(
          registry->AddCounter("diloco_coordinator_journal_records_total",
                               "Journal records written.")),
      registry_(registry),
      round_(registry->AddGauge("diloco_coordinator_round",
                                "Highest round number opened.")),
      version_(registry->AddGauge("diloco_coordinator_version",
                                  "Latest version of the global model.")),
      folded_tokens_(registry->AddGauge(
          "diloco_coordinator_folded_tokens",
          "Tokens that the global model has been trained on.")),
      workers_(AddMemberships(registry)),
      data_windows_(AddDataWindows(registry)),
      epoch_(
          registry->AddGauge("diloco_coordinator_epoch",
                             "Times that this run's coordinator has started.")),
      rounds_folded_(
          registry->AddCounter(kRounds, kRoundsHelp, {{"result", "folded"}})),
      rounds_void_(
          registry->AddCounter(kRounds, kRoundsHelp, {{"result", "void"}})),
      rounds_extended_(
          registry->AddCounter(kRounds, kRoundsHelp, {{"result", "extended"}})),
      updates_accepted_(registry->AddCounter(kUpdates, kUpdatesHelp,
                                             {{"result", "accepted"}})),
      updates_refused_(registry->AddCounter(kUpdates, kUpdatesHelp,
                                            {{"result", "refused"}})),
      screened_(AddScreens(registry)),
      updates_missing_(registry->AddCounter(kUpdates, kUpdatesHelp,
                                            {{"result", "missing"}})),
      leases_opened_(
          registry->AddCounter(kLeases, kLeasesHelp, {{"kind", "opened"}})),
      leases_late_(
          registry->AddCounter(kLeases, kLeasesHelp, {{"kind", "late"}})),
      skipped_(
          registry->AddCounter("diloco_coordinator_skipped_workers_total",
                               "Times that a round opened without a worker "
                               "that is still a member of the run.")),
      deadline_(registry->AddGauge("diloco_coordinator_round_deadline_seconds",
                                   "Time allowed for the latest round.")),
      probes_(AddProbes(registry)),
      round_seconds_(registry->AddHistogram(
          "diloco_coordinator_round_duration_seconds",
          "Time from opening a round to its close.", kSeconds)) {}

void CoordinatorMetrics::Restore(const State& state) {
  epoch_->Set(static_cast<double>(state.epoch));
  SetState(state);
}

void CoordinatorMetrics::SetState(const State& state) {
  round_->Set(static_cast<double>(state.fragments[0].last_round));
  version_->Set(static_cast<double>(ThetaVersion(state)));
  folded_tokens_->Set(static_cast<double>(state.folded_tokens));
  if (state.last_eval.has_value()) {
    registry_
        ->AddGauge(
            "diloco_coordinator_eval_loss",
            "Loss of the latest evaluated model version, in nats per token.")
        ->Set(state.last_eval->loss);
  }
  std::map<Membership, double> counts;
  for (const auto& [name, worker] : state.workers) ++counts[worker.membership];
  for (const auto& [membership, gauge] : workers_) {
    gauge->Set(counts[membership]);
  }
  const DataBalance data = BalanceOfData(state);
  data_windows_.at("folded")->Set(static_cast<double>(data.folded));
  data_windows_.at("held")->Set(static_cast<double>(data.held));
  data_windows_.at("away")->Set(static_cast<double>(data.away));
  data_windows_.at("returned")->Set(static_cast<double>(data.returned));
}

void CoordinatorMetrics::Count(const Fact& fact) {
  if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    (closed->IsVoid() ? rounds_void_ : rounds_folded_)->Increment();
    updates_missing_->Increment(static_cast<double>(closed->missing.size()));
    for (const RoundMember& member : closed->members) {
      SetNorm(member.worker, member.ScreenedNorm().per_lr);
    }
    round_seconds_->Observe(absl::ToDoubleSeconds(closed->duration));
  } else if (const auto* extended = std::get_if<RoundExtended>(&fact)) {
    rounds_extended_->Increment();
    leases_opened_->Increment(static_cast<double>(extended->added.size()));
  } else if (const auto* opened = std::get_if<RoundOpened>(&fact)) {
    leases_opened_->Increment(static_cast<double>(opened->leases.size()));
    skipped_->Increment(static_cast<double>(opened->skipped.size()));
    deadline_->Set(absl::ToDoubleSeconds(opened->deadline));
  } else if (std::holds_alternative<LeaseAdded>(fact)) {
    leases_late_->Increment();
  } else if (std::holds_alternative<UpdateCommitted>(fact)) {
    updates_accepted_->Increment();
  } else if (const auto* refused = std::get_if<UpdateRefused>(&fact)) {
    updates_refused_->Increment();
    screened_.at(refused->screen)->Increment();
    if (refused->screen == Screen::kNorm) {
      SetNorm(refused->worker, refused->figure);
    }
  }
}

void CoordinatorMetrics::SetNorm(const std::string& worker, double figure) {
  registry_->AddGauge(kUpdateNorm, kUpdateNormHelp, {{"worker", worker}})
      ->Set(figure);
}

void CoordinatorMetrics::CountProbe(ProbeVerdict::Kind kind) {
  probes_.at(kind)->Increment();
}

void CoordinatorMetrics::SetWorker(const std::string& worker,
                                   const ProgressReport& progress) {
  for (const WorkerSeries& series : kWorkerSeries) {
    const std::optional<double> value = series.value(progress);
    if (!value.has_value()) continue;
    registry_->AddGauge(series.name, series.help, {{"worker", worker}})
        ->Set(*value);
  }
}

void CoordinatorMetrics::RemoveWorker(const std::string& worker) {
  for (const WorkerSeries& series : kWorkerSeries) {
    registry_->RemoveGauge(series.name, {{"worker", worker}});
  }
  registry_->RemoveGauge(kUpdateNorm, {{"worker", worker}});
}

}  // namespace diloco
