#include "coordinator/runtime/status_board.h"

#include <algorithm>
#include <filesystem>
#include <system_error>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/failing_jobs.h"
#include "common/base/logging.h"
#include "common/base/quantities.h"
#include "coordinator/core/auto_interval.h"
#include "coordinator/core/deadline.h"
#include "coordinator/core/eligibility.h"
#include "coordinator/core/parts.h"
#include "coordinator/core/soft.h"
#include "coordinator/runtime/idle_guards.h"
#include "coordinator/runtime/site_findings.h"

namespace diloco {
namespace {

// Heartbeats change the status without a journal record.
constexpr absl::Duration kKeepEvery = absl::Seconds(1);

StatusReport::Fragment FragmentStatus(const Policy& policy, const State& state,
                                      const Soft& soft, uint32_t f,
                                      Instant now) {
  const FragmentState& fragment = state.fragments[f];
  StatusReport::Fragment out;
  out.version = fragment.version;
  out.digest = fragment.digest;
  out.folding = fragment.folding.has_value();
  if (fragment.open.has_value()) {
    out.open_round = fragment.open->round;
    out.open_for = now - soft.rounds[f].started_at;
    // From the opening, as `open_for`: extensions have moved it.
    out.deadline = out.open_for + DeadlineLeft({policy, state, soft, f, now});
    out.opened_because = fragment.open->reason;
    out.late = LateWorkers(state, *fragment.open);
    out.delivered = static_cast<uint32_t>(fragment.open->committed.size());
    out.due_step = fragment.due_step;
    for (const std::string& name : WaitedFor(state, *fragment.open)) {
      out.awaited.emplace_back(name, fragment.open->leases.at(name).steps);
    }
    // Nobody waits for those who left, are lost or came late.
    out.leased = static_cast<uint32_t>(out.delivered + out.awaited.size() +
                                       fragment.open->refused.size());
  }
  return out;
}

WorkerReport WorkerStatusOf(const Policy& policy, const State& state,
                            const Soft& soft, const std::string& name,
                            Instant started_at, Instant now) {
  const auto& worker = state.workers.at(name);
  WorkerReport out;
  out.name = name;
  out.membership = StandingOf(policy, state, soft, name, now);
  // HeardSinceStart relies on this being exactly the uptime.
  out.since_heard = now - started_at;
  out.draining = worker.draining;
  out.refusal = worker.refusal;
  out.peer = worker.peer;
  out.rounds_folded = RoundsOf(state, worker);
  out.tokens_folded = worker.tokens_folded;
  if (worker.validation.has_value()) out.validation = worker.validation->losses;
  if (const auto it = soft.workers.find(name); it != soft.workers.end()) {
    // A heartbeat may have arrived since the caller read the clock.
    out.since_heard = std::max(now - it->second.last_heard.value_or(started_at),
                               absl::ZeroDuration());
    out.upload_seconds = it->second.upload_seconds;
  }
  for (const FragmentState& fragment : state.fragments) {
    if (!fragment.open.has_value()) continue;
    out.leased |= fragment.open->leases.contains(name);
    out.delivered |= fragment.open->committed.contains(name);
  }
  return out;
}

bool SayDataRepeats(const std::vector<HealthFinding>& findings) {
  return std::ranges::count(findings, HealthFinding::kRepeatingData,
                            &HealthFinding::kind) > 0;
}

bool ChangesDataFindings(const Fact& fact) {
  const auto* closed = std::get_if<RoundClosed>(&fact);
  const auto* departed = std::get_if<WorkerDeparted>(&fact);
  return (closed != nullptr && closed->fragment == 0) ||
         (departed != nullptr &&
          (departed->departure == Departure::kEvicted ||
           departed->departure == Departure::kReadmitted)) ||
         std::holds_alternative<SettingsChanged>(fact) ||
         std::holds_alternative<RunFinished>(fact);
}

// Few events include a status, because it grows with the number of workers.
bool CarriesStatus(const State& state, const Fact& fact) {
  if (const auto* report = std::get_if<EvalReported>(&fact)) {
    return state.last_eval.has_value() &&
           state.last_eval->version == report->version;
  }
  return std::holds_alternative<VersionPublished>(fact) ||
         std::holds_alternative<RunFinished>(fact);
}

// Without a flag, dilococtl would reach the run in ./state, which for a fork is
// usually its trunk.
std::string CredentialsFlag(const CoordinatorOptions& options) {
  const std::filesystem::path dir =
      std::filesystem::path(options.state_dir) / "operator";
  std::error_code ignored;
  if (!options.fs->Exists(dir.string()) ||
      std::filesystem::equivalent(dir, "state/operator", ignored))
    return "";
  return absl::StrCat(" --credentials '", dir.string(), "'");
}

void LogEnding(const CoordinatorOptions& options, const State& state,
               absl::Duration uptime) {
  std::string text = absl::StrCat(
      "the run ended ", FormatSeconds(absl::ToDoubleSeconds(uptime)),
      " after the coordinator's ", state.epoch > 1 ? "restart" : "start");
  if (const std::optional<LossSummary> losses = SummariseLosses(state)) {
    absl::StrAppendFormat(
        &text, "; validation loss: first %.4f, best %.4f, last %.4f",
        losses->start, losses->best.value_or(losses->newest), losses->newest);
  }
  DILOCO_LOG(INFO) << text;
  DILOCO_LOG(INFO) << "write the model with `dilococtl export --out model"
                   << CredentialsFlag(options)
                   << "`, and then stop the coordinator with Ctrl-C"
                   << (state.finish_reason.starts_with("stopped")
                           ? "; `dilococtl resume` would continue the run"
                           : "");
}

StatusReport JournalStatus(const CoordinatorOptions& options,
                           const State& state, uint64_t train_tokens) {
  StatusReport report;
  report.run = state.run;
  report.folded_tokens = state.folded_tokens;
  report.train_tokens = train_tokens;
  report.batch_tokens = options.policy.batch_tokens;
  report.parameters = options.layout.parameters;
  report.eval = state.last_eval;
  report.losses = SummariseLosses(state);
  report.bytes_per_token = options.bytes_per_token;
  report.settings_digest = state.settings_digest;
  report.whole_rounds = state.parts > 1;
  report.newest = state.newest;
  return report;
}

}  // namespace

EventReport ReplayedEvent(const CoordinatorOptions& options,
                          const Settings& settings, const State& state,
                          const Fact& fact) {
  EventReport event{state.revision, std::nullopt, fact, std::nullopt};
  if (CarriesStatus(state, fact))
    event.status = JournalStatus(options, state, settings.TrainTokensAt(state));
  return event;
}

StatusReport StatusBoard::MakeStatus() const {
  const CoordinatorOptions& options = from_.run.options;
  const Policy& policy = from_.sequencer.policy();
  const State& state = from_.sequencer.state();
  const Soft& soft = from_.sequencer.soft();
  const Instant now = options.clock->Now();
  const RunView view = ViewFor(policy, state, soft, "", now);
  StatusReport report = JournalStatus(options, state, policy.train_tokens);
  report.fencing = from_.fence.fencing();
  report.phase = view.phase;
  report.phase_reason = state.finished ? state.finish_reason : view.notice;
  report.batch_tokens = policy.batch_tokens;
  if (policy.files != nullptr) {
    report.data = {BalanceOfData(state), ReachOfData(policy, state),
                   static_cast<uint32_t>(policy.files->size()), policy.seq_len};
  }
  for (uint32_t f = 0; f < state.fragments.size(); ++f) {
    report.fragments.push_back(FragmentStatus(policy, state, soft, f, now));
  }
  const auto& progress = from_.sessions.progress();
  for (const auto& [name, worker] : state.workers) {
    report.workers.push_back(
        WorkerStatusOf(policy, state, soft, name, from_.run.started_at, now));
    const auto it = progress.find(name);
    if (it == progress.end()) continue;
    report.workers.back().progress = it->second;
    if (!it->second.peer.empty()) report.workers.back().peer = it->second.peer;
  }
  report.health = Findings();
  if (report.phase == RunPhase::kRunning)
    report.seconds_left = options.seconds_left();
  report.kept_share = waiting_.kept_share();
  report.interval = policy.interval;
  report.interval_reason = ExplainInterval({policy, state, soft, 0, now});
  report.schedule = from_.run.settings.Stage(state).schedule;
  report.sources = state.data.sources;
  report.idle_guards = IdleGuards(policy, state);
  report.bulk_bytes_received = bulk_received_;
  report.bulk_bytes_sent = bulk_sent_;
  report.uptime = now - from_.run.started_at;
  report.last_sequence = from_.sequencer.last_sequence();
  report.not_ready = from_.not_ready();
  report.reserved_bytes =
      (state.finished ? 0 : from_.space.RoundBytes()) + options.keep_free_bytes;
  report.settings_revision = state.settings.revision;
  return report;
}

void StatusBoard::AnswerStatus(
    const std::function<absl::StatusOr<StatusReport>()>& make) {
  std::vector<Done<StatusReport>> asking;
  {
    MutexLock lock(&mu_);
    asking.swap(asking_);
  }
  if (asking.empty()) return;
  const absl::StatusOr<StatusReport> report = make();
  for (const Done<StatusReport>& done : asking) done(report);
}

void StatusBoard::GetStatus(const Done<StatusReport>& done) {
  {
    MutexLock lock(&mu_);
    asking_.push_back(done);
  }
  if (std::string trouble = from_.sequencer.trouble(); !trouble.empty()) {
    std::shared_ptr<const StatusReport> kept;
    {
      MutexLock lock(&mu_);
      kept = kept_;
    }
    if (kept != nullptr) {
      StatusReport report = *kept;
      report.uptime = from_.sequencer.Now() - from_.run.started_at;
      for (WorkerReport& worker : report.workers) {
        worker.since_heard += report.uptime - kept->uptime;
      }
      // The sequencer waits for the journal, so it cannot note these itself.
      if (trouble.starts_with(kJournalWaitsForSpace)) {
        std::erase_if(report.health, [](const HealthFinding& old) {
          return old.kind == HealthFinding::kDisk;
        });
        report.health.insert(report.health.begin(), DiskFinding(trouble));
      }
      report.not_ready = std::move(trouble);
      if (const std::string store = from_.run.aggregator->trouble();
          !store.empty()) {
        std::erase_if(report.health, [](const HealthFinding& old) {
          return old.kind == HealthFinding::kStore;
        });
        report.health.push_back({HealthFinding::kStore, "", store});
      }
      NoteStall(report.health);
      return AnswerStatus([&report] { return std::move(report); });
    }
  }
  from_.sequencer.Serve(
      [this](const absl::Status& stopping) {
        AnswerStatus([&] { return stopping; });
      },
      [this] { AnswerStatus([this] { return MakeStatus(); }); });
}

EventsOutcome StatusBoard::MakeEvents(uint64_t after) const {
  return {from_.fence.fencing(), events_.After(after), events_.oldest()};
}

void StatusBoard::GetEvents(uint64_t after, absl::Duration max_wait,
                            const Done<EventsOutcome>& done) {
  from_.sequencer.Serve(done, [=, this] {
    if (events_.newest() > after || max_wait <= absl::ZeroDuration())
      return done(MakeEvents(after));
    waiters_.push_back({after, from_.sequencer.Now() + max_wait, done});
  });
}

void StatusBoard::CountBulkBytes(uint64_t received, uint64_t sent) {
  bulk_received_ += received;
  bulk_sent_ += sent;
  from_.run.metrics.received_bytes->Increment(static_cast<double>(received));
  from_.run.metrics.sent_bytes->Increment(static_cast<double>(sent));
}

void StatusBoard::OnDurable(const AppliedFact& applied, absl::Time wall_time) {
  const Fact& fact = applied.fact;
  if (ChangesDataFindings(fact))
    data_findings_ =
        DataFindings(from_.sequencer.policy(), from_.sequencer.state());
  if (std::holds_alternative<RoundClosed>(fact) ||
      std::holds_alternative<EvalReported>(fact) ||
      std::holds_alternative<SiteEvaluated>(fact) ||
      std::holds_alternative<SettingsChanged>(fact)) {
    from_.sequencer.soft().data_repeats = SayDataRepeats(FindingsOfData());
    LogNewFindings();
    PauseAfterVoidRounds();
  }
  if (std::holds_alternative<RunFinished>(fact))
    LogEnding(from_.run.options, from_.sequencer.state(),
              from_.sequencer.Now() - from_.run.started_at);
  EventReport event{applied.sequence, wall_time, applied.fact, std::nullopt};
  if (CarriesStatus(from_.sequencer.state(), applied.fact))
    event.status = MakeStatus();
  events_.Add(std::move(event));
}

std::vector<HealthFinding> StatusBoard::FindingsOfData() const {
  std::vector<HealthFinding> findings = data_findings_;
  for (const auto& [name, progress] : from_.sessions.progress()) {
    if (!progress.data_repeats.empty())
      findings.push_back(RepeatingData(name, progress.data_repeats));
  }
  return findings;
}

std::vector<HealthFinding> StatusBoard::Findings() const {
  const CoordinatorOptions& options = from_.run.options;
  const Instant now = options.clock->Now();
  const std::vector<HealthFinding> of_data = FindingsOfData();
  std::vector<HealthFinding> findings = health_.Findings(
      from_.sequencer.state(),
      {from_.disk_trouble(),
       options.certificate_expires() - options.clock->WallTime(),
       now - idle_since_.value_or(now), from_.run.aggregator->trouble(),
       waiting_.finding(), SayDataRepeats(of_data)});
  std::ranges::copy(text_.findings(), std::back_inserter(findings));
  std::ranges::copy_if(stuck_.findings(), std::back_inserter(findings),
                       [&](const HealthFinding& finding) {
                         return finding.kind != HealthFinding::kStuckWorker ||
                                !text_.Excuses(finding.worker);
                       });
  std::ranges::copy(lag_.findings(), std::back_inserter(findings));
  if (std::string lost = from_.run.keeper.finding(); !lost.empty())
    findings.push_back({HealthFinding::kLostVersion, "", std::move(lost)});
  for (std::string& job : FailingJobs())
    findings.push_back({HealthFinding::kFailingJob, "", std::move(job)});
  const Policy& policy = from_.sequencer.policy();
  const State& state = from_.sequencer.state();
  std::ranges::move(WorseningSites(policy, state),
                    std::back_inserter(findings));
  std::string advice = UntrainedModelAdvice(policy, state);
  if (advice.empty())
    advice = FleetSizeAdvice(policy, state, options.changes.derived);
  if (!advice.empty())
    findings.push_back({HealthFinding::kSettings, "", std::move(advice)});
  NoteStall(findings);
  findings.insert(findings.end(), of_data.begin(), of_data.end());
  // The first finding is the headline.
  std::stable_partition(
      findings.begin(), findings.end(),
      [](const HealthFinding& finding) { return !finding.is_advice(); });
  return findings;
}

void StatusBoard::NoteWork(const StatusReport& status, Instant now) {
  const uint64_t bytes = status.bulk_bytes_received + status.bulk_bytes_sent;
  const bool idle =
      std::exchange(seen_bulk_bytes_, bytes) == bytes &&
      status.phase == RunPhase::kRunning && from_.disk_trouble().empty() &&
      std::ranges::none_of(status.fragments,
                           &StatusReport::Fragment::folding) &&
      std::ranges::none_of(status.workers, [this](const WorkerReport& worker) {
        return worker.membership == "active" &&
               (worker.progress.state != "waiting" ||
                text_.Excuses(worker.name));
      });
  idle_since_ = idle ? std::optional(idle_since_.value_or(now)) : std::nullopt;
}

void StatusBoard::LogNewFindings() {
  const auto before = std::exchange(logged_findings_, {});
  for (const HealthFinding& finding : Findings()) {
    logged_findings_.emplace(finding.kind, finding.worker);
    if (before.contains({finding.kind, finding.worker})) continue;
    DILOCO_LOG(WARNING) << finding.text
                        << " health=" << HealthFinding::kNames[finding.kind];
  }
  if (!before.empty() && logged_findings_.empty()) {
    DILOCO_LOG(INFO) << "the run looks healthy again";
  }
}

void StatusBoard::PauseAfterVoidRounds() {
  if (!from_.sequencer.policy().guard_health) return;
  const State& state = from_.sequencer.state();
  const bool known_voids = std::exchange(paused_for_voids_, false);
  // Only the journal's findings count, and void rounds only if enough workers
  // are there. A pause would keep the run from resuming when its workers
  // return.
  if (ActiveWorkers(state) < from_.sequencer.policy().min_updates) return;
  for (const HealthFinding& finding : health_.Findings(state, Health::Host())) {
    if (finding.kind != HealthFinding::kNotAdvancing) continue;
    paused_for_voids_ = true;
    if (state.paused || known_voids) continue;
    // The pause fails only if the run has finished meanwhile.
    from_.sequencer.Submit(
        PauseEvent{true, "guard.health: " + finding.text, /*guard=*/true},
        [](const absl::Status&, uint64_t) {});
  }
}

void StatusBoard::KeepStatus() {
  const Instant now = from_.sequencer.Now();
  const uint64_t revision = from_.sequencer.state().revision;
  if (revision == kept_revision_ && now - kept_at_ < kKeepEvery) return;
  if (now - kept_at_ < from_.sequencer.PauseBetweenScans()) return;
  kept_revision_ = revision;
  kept_at_ = now;
  auto status = std::make_shared<const StatusReport>(MakeStatus());
  NoteWork(*status, now);
  waiting_.Observe(from_.sequencer.policy(), *status, now);
  lag_.Observe(*status);
  stuck_.Observe(status->workers, from_.sequencer.soft(), now);
  text_.Observe(from_.sequencer.policy(), from_.sequencer.state(),
                from_.sequencer.soft(), status->workers, now);
  // No setting helps against waiting for a stuck worker or for disk space, so
  // that time must not count afterwards either.
  if (!stuck_.findings().empty() || !text_.findings().empty() ||
      !from_.disk_trouble().empty())
    waiting_ = WaitingWatch();
  LogNewFindings();
  MutexLock lock(&mu_);
  kept_ = std::move(status);
}

void StatusBoard::AnswerWaiters() {
  const Instant now = from_.sequencer.Now();
  for (Waiter& waiter : std::exchange(waiters_, {})) {
    if (events_.newest() > waiter.after || now >= waiter.answer_at) {
      waiter.done(MakeEvents(waiter.after));
    } else {
      waiters_.push_back(std::move(waiter));
    }
  }
}

void StatusBoard::CancelWaiters() {
  for (const Waiter& waiter : std::exchange(waiters_, {}))
    waiter.done(Sequencer::Stopping());
}

}  // namespace diloco
