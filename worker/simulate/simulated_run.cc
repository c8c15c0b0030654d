#include "worker/simulate/simulated_run.h"

#include <algorithm>
#include <optional>
#include <set>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/fiber_world.h"
#include "common/base/status_macros.h"
#include "common/io/remove_tree.h"
#include "worker/runtime/session.h"
#include "worker/runtime/text_batches.h"
#include "worker/simulate/encoding_loss.h"
#include "worker/simulate/killable_files.h"
#include "worker/simulate/simulated_port.h"
#include "worker/simulate/stream.h"
#include "worker/simulate/update_dropper.h"

namespace diloco::sim {
namespace {

// LibTorch's backward pass recurses.
constexpr size_t kStackBytes = 8 << 20;
constexpr absl::Duration kEventsWait = absl::Hours(1000);
// Virtual, without a step or a fact: recorded decisions wait for each other.
constexpr absl::Duration kStandstill = absl::Hours(1);

// The data of a worker, each reading of which is a step and takes its time.
class PacedData final : public BatchSource {
 public:
  PacedData(std::unique_ptr<BatchSource> data, FiberWorld* world,
            std::function<absl::Duration()> step)
      : data_(std::move(data)),
        world_(world),
        group_(world->current_group()),
        step_(std::move(step)) {}

  uint64_t tokens() const override { return data_->tokens(); }
  uint32_t max_token() const override { return data_->max_token(); }
  std::string Describe() const override { return data_->Describe(); }
  std::vector<Digest> files() const override { return data_->files(); }
  absl::Status Prepare(const RunSettings& settings,
                       const std::vector<uint32_t>& numbers) override {
    return data_->Prepare(settings, numbers);
  }
  std::vector<OfferedSource> sources() const override {
    return data_->sources();
  }
  void SetGrants(const std::vector<DataGrant>& grants) override {
    data_->SetGrants(grants);
  }
  bool takes_text() const override { return data_->takes_text(); }
  absl::StatusOr<TextReport> FollowText(const DataView& view) override {
    return data_->FollowText(view);
  }
  bool Has(uint64_t cursor, int64_t windows) const override {
    return data_->Has(cursor, windows);
  }
  absl::StatusOr<Batch> Read(uint64_t cursor, int64_t windows) override {
    RETURN_IF_ERROR(Step());
    return data_->Read(cursor, windows);
  }
  absl::StatusOr<Batch> Sample(int64_t windows) override {
    RETURN_IF_ERROR(Step());
    return data_->Sample(windows);
  }

 private:
  absl::Status Step() {
    world_->Sleep(step_());
    if (!world_->ended(group_)) return absl::OkStatus();
    return absl::CancelledError("the process was killed");
  }

  const std::unique_ptr<BatchSource> data_;
  FiberWorld* const world_;
  const FiberWorld::Group group_;
  const std::function<absl::Duration()> step_;
};

// Refuses joins and departures that would leave the run waiting forever.
absl::Status CheckPool(const SimulationOptions& options) {
  std::set<uint64_t> rounds = {0};
  for (const SimulatedWorker& worker : options.workers) {
    if (worker.join_round == 0 && worker.leave_round == 0) continue;
    if (options.decisions != nullptr) {
      return absl::InvalidArgumentError(
          "a replay takes its workers from the record: omit --join and "
          "--leave");
    }
    if (worker.leave_round != 0 && worker.leave_round <= worker.join_round) {
      return absl::InvalidArgumentError(
          absl::StrCat(worker.name, " joins in round ", worker.join_round,
                       " and must leave in a later one"));
    }
    rounds.insert(worker.leave_round);
  }
  const Policy& policy = options.run.policy;
  for (const uint64_t round : rounds) {
    const int64_t present =
        std::ranges::count_if(options.workers, [&](const SimulatedWorker& w) {
          return w.join_round <= round &&
                 (w.leave_round == 0 || round < w.leave_round);
        });
    for (const auto& [key, needed] :
         {std::pair("join.wait_for", round == 0 ? policy.wait_for : 0),
          std::pair("sync.min_updates", policy.min_updates)}) {
      if (needed <= present) continue;
      return absl::InvalidArgumentError(
          absl::StrCat(key, " is ", needed, ", with ", present, " workers",
                       round == 0 ? "" : absl::StrCat(" in round ", round),
                       " the run would never advance: add workers, or lower "
                       "the value in the run file"));
    }
  }
  return absl::OkStatus();
}

class SimulatedRun {
 public:
  explicit SimulatedRun(SimulationOptions options)
      : options_(std::move(options)),
        world_(kStackBytes),
        wire_(&world_, Lines(options_.workers), options_.coordinator),
        random_(options_.run.settings.seed, "coordinator") {
    for (const SimulatedWorker& worker : options_.workers) {
      machines_.push_back(std::make_unique<Machine>(
          worker, options_.run.settings.seed, machines_.size(), options_.drop));
    }
  }
  absl::StatusOr<SimulationReport> Run();

 private:
  struct Machine {
    Machine(const SimulatedWorker& worker, uint64_t seed, size_t number,
            double drop)
        : worker(worker),
          number(static_cast<int>(number)),
          random(seed, worker.name),
          jitter(seed, "steps of " + worker.name),
          dropper(drop, Stream(seed, "drops of " + worker.name)) {}
    const SimulatedWorker worker;
    const int number;
    Stream random;
    Stream jitter;
    UpdateDropper dropper;
    bool ended = false;      // By itself.
    bool take_over = false;  // From a process whose scratch directory is gone.
    bool yet_to_join = worker.join_round != 0;
    bool leaving = false;
    EncodingLoss encoding_loss;
    // Of the process that runs, if one does.
    bool running = false;
    bool stop = false;
    FiberWorld::Group group = 0;
    std::unique_ptr<KillableFiles> files;
    std::unique_ptr<SimulatedPort> port;
    std::unique_ptr<MetricsRegistry> metrics;
  };

  static std::vector<Line> Lines(const std::vector<SimulatedWorker>& workers) {
    std::vector<Line> lines;
    for (const SimulatedWorker& worker : workers) lines.push_back(worker.line);
    return lines;
  }

  absl::Status Check() const;
  bool Over() const {
    return !failed_.ok() ||
           std::all_of(machines_.begin(), machines_.end(),
                       [](const auto& machine) { return machine->ended; });
  }
  // The first one counts.
  void Fail(const absl::Status& status) {
    if (failed_.ok()) failed_ = status;
  }
  // Steps until `done`; false when it never will be.
  bool StepUntil(const std::function<bool()>& done);
  void Tell(const std::vector<RoundRow>& rows);
  // Fails where recorded decisions do not let the run go on.
  void CheckDecisions();

  void StartCoordinator();
  void ReadFacts();
  void TakeFact(const EventReport& event);
  void StopCoordinator();
  void TakeDecisions(CoordinatorOptions& options) const;
  void ChangeSettings(const SettingsChanged& recorded);

  // Those whose process is to begin now.
  void StartWorkers();
  void StartWorker(Machine& machine);
  // Ends its process, and removes what that has left.
  void BeginAnew(Machine& machine);
  void RunAgent(Machine& machine);
  void AgentEnded(Machine& machine, const absl::Status& status);
  void End(Machine& machine);
  void ChangePool(uint64_t round);
  void PlanKills(const RoundOpened& round);
  void Kill(Machine& machine, uint64_t round);

  absl::Duration StepTime(const Machine& machine) const {
    return options_.step_time / machine.worker.speed;
  }

  const SimulationOptions options_;
  FiberWorld world_;
  LineWire wire_;
  Stream random_;
  MetricsRegistry metrics_;
  std::shared_ptr<Server> server_;
  std::vector<std::unique_ptr<Machine>> machines_;
  RoundTable table_{
      static_cast<uint32_t>(options_.run.layout.fragments.size())};
  std::vector<RoundRow> rounds_;
  uint64_t version_ = 0;
  uint64_t last_sequence_ = 0;
  std::set<size_t> kills_planned_;  // Of options_.kills.
  uint64_t progress_ = 0;           // Of recorded decisions, and since when.
  Instant progress_at_;
  std::optional<Instant> finished_;
  absl::Status failed_;
  bool closing_ = false;
};

absl::Status SimulatedRun::Check() const {
  if (options_.decisions != nullptr &&
      options_.decisions->layout_digest() !=
          options_.run.layout.ComputeDigest()) {
    return absl::InvalidArgumentError(
        "the recorded run and the run file differ in their model or fragments, "
        "so its decisions do not apply");
  }
  RETURN_IF_ERROR(CheckPool(options_));
  const RunSettings& run = options_.run.settings;
  if (options_.drop > 0 &&
      (run.fragments.count > 1 || run.overlap > 0 ||
       options_.run.policy.overlap_auto ||
       options_.run.policy.overlap_share > 0 ||
       run.merge != MergeMode::kExact || run.error_feedback)) {
    return absl::InvalidArgumentError(
        "--drop needs DiLoCo's plain rounds: one fragment, no overlap, exact "
        "merges and no error feedback; use sync.preset diloco without "
        "sync.transfer, sync.up or sync.overlap");
  }
  std::set<std::string> names;
  for (const SimulatedWorker& worker : options_.workers) {
    if (!names.insert(worker.name).second) {
      return absl::InvalidArgumentError(
          absl::StrCat("two workers are called ", worker.name));
    }
  }
  for (const PlannedKill& kill : options_.kills) {
    if (names.count(kill.worker) == 0) {
      return absl::InvalidArgumentError(absl::StrCat(
          "there is no worker ", kill.worker, " that could be killed"));
    }
  }
  return absl::OkStatus();
}

bool SimulatedRun::StepUntil(const std::function<bool()>& done) {
  while (!done()) {
    if (!world_.Step()) return false;
  }
  return true;
}

void SimulatedRun::Tell(const std::vector<RoundRow>& rows) {
  for (const RoundRow& row : rows) {
    rounds_.emplace_back(row).measured = true;  // A void round has zeros.
    options_.on_round(rounds_.back());
  }
}

void SimulatedRun::CheckDecisions() {
  if (options_.decisions == nullptr) return;
  if (options_.decisions->progress() != progress_) {
    progress_ = options_.decisions->progress();
    progress_at_ = world_.Now();
  } else if (world_.Now() - progress_at_ >
             std::max(kStandstill, 100 * options_.step_time)) {
    Fail(absl::AbortedError(absl::StrCat(
        "the recorded decisions cannot be replayed from version ", version_,
        " on: ", options_.decisions->Standing(),
        ". Do batch size, workers and data agree with those of the recorded "
        "run?")));
  }
}

void SimulatedRun::StartCoordinator() {
  server_ = std::make_shared<Server>(&world_);
  world_.Spawn(server_->group, [this] {
    CoordinatorOptions options = options_.run;
    options.clock = &world_;
    options.threads = &world_;
    options.random_bytes = [this](size_t n) { return random_.Bytes(n); };
    options.metrics = &metrics_;
    options.on_fatal = [this](const absl::Status& status) { Fail(status); };
    TakeDecisions(options);
    absl::StatusOr<std::unique_ptr<Coordinator>> started =
        Coordinator::Start(std::move(options));
    if (!started.ok()) return Fail(started.status());
    server_->Serve(*std::move(started));
    wire_.set_server(server_);
    if (options_.decisions != nullptr &&
        options_.decisions->stop_after_round()) {
      server_->coordinator->Admin(
          StopEvent{options_.decisions->stop_after_round(), "as recorded"},
          [this](const absl::Status& status) {
            if (!status.ok()) Fail(status);
          });
    }
    ReadFacts();
    StartWorkers();
  });
}

void SimulatedRun::TakeDecisions(CoordinatorOptions& options) const {
  const auto follow = [script = options_.decisions](Policy& policy) {
    // A study may have more workers than shards.
    policy.admits_one_source_twice = true;
    if (script == nullptr) return;
    policy.script = script;
    policy.private_text_awaits = false;
    policy.up_auto = policy.interval_auto =
        false;  // What they chose is recorded.
  };
  follow(options.policy);
  if (options.changes.with == nullptr) return;
  options.changes.with =
      [follow, with = options.changes.with](
          const SettingValues& values) -> absl::StatusOr<SettingsView> {
    ASSIGN_OR_RETURN(SettingsView view, with(values));
    follow(view.policy);
    return view;
  };
}

void SimulatedRun::ChangeSettings(const SettingsChanged& recorded) {
  SettingsChange change;
  for (const SettingsChanged::Change& one : recorded.changes) {
    change.values[one.key] = one.after;
  }
  change.by = recorded.by;
  change.reason = recorded.reason;
  change.schedule =
      recorded.restarts_schedule ? NewSchedule::kAlways : NewSchedule::kNever;
  server_->coordinator->ChangeSettings(
      change, [this](const absl::StatusOr<SettingsChanged>& changed) {
        if (changed.ok()) return;
        options_.on_note(
            absl::StrCat("skipping a recorded change of settings: ",
                         changed.status().message()));
      });
}

void SimulatedRun::ReadFacts() {
  server_->coordinator->GetEvents(
      last_sequence_, kEventsWait, [this](absl::StatusOr<EventsOutcome> some) {
        if (!some.ok()) return;  // It stops.
        for (const EventReport& event : some->events) {
          last_sequence_ = event.sequence;
          TakeFact(event);
        }
        ReadFacts();
      });
}

void SimulatedRun::TakeFact(const EventReport& event) {
  std::optional<RoundTable::Totals> totals;
  if (event.status.has_value()) {
    totals = TotalsOf(*event.status);
    version_ = event.status->newest.version;
    // A row may have been printed before its evaluation.
    for (RoundRow& row : rounds_) totals->eval.AddTo(row);
  }
  Tell(table_.Feed(event.fact, event.wall_time, totals));
  if (const auto* opened = std::get_if<RoundOpened>(&event.fact)) {
    ChangePool(opened->round);
    PlanKills(*opened);
  } else if (const auto* pause = std::get_if<PauseChanged>(&event.fact)) {
    Fail(absl::AbortedError(
        absl::StrCat("the run was paused, and a simulation cannot resume it: ",
                     pause->reason)));
  } else if (std::holds_alternative<RunFinished>(event.fact)) {
    finished_ = world_.Now();
    for (const auto& machine : machines_) {
      if (!machine->yet_to_join) continue;
      machine->ended = true;
      options_.on_note(absl::StrCat(machine->worker.name,
                                    " never joins: the run ended before round ",
                                    machine->worker.join_round));
    }
  }
  if (options_.decisions == nullptr) return;
  options_.decisions->Take(event.fact);
  for (const SettingsChanged& change : options_.decisions->TakeChanges()) {
    ChangeSettings(change);
  }
  StartWorkers();
}

void SimulatedRun::ChangePool(uint64_t round) {
  for (const auto& machine : machines_) {
    const SimulatedWorker& worker = machine->worker;
    // Rounds of several fragments have the same number.
    if (round == worker.join_round && machine->yet_to_join) {
      machine->yet_to_join = false;
      options_.on_note(absl::StrCat(worker.name, " joins in round ", round));
      StartWorker(*machine);
    } else if (round == worker.leave_round && !machine->leaving) {
      machine->leaving = true;
      options_.on_note(absl::StrCat(worker.name, " leaves in round ", round));
    }
  }
}

void SimulatedRun::PlanKills(const RoundOpened& round) {
  for (size_t i = 0; i < options_.kills.size(); ++i) {
    const PlannedKill& kill = options_.kills[i];
    // Rounds of several fragments have the same number.
    if (kill.round != round.round || !kills_planned_.insert(i).second) continue;
    for (const auto& machine : machines_) {
      const auto lease = std::find_if(
          round.leases.begin(), round.leases.end(),
          [&](const Lease& lease) { return lease.worker == kill.worker; });
      if (machine->worker.name != kill.worker) continue;
      if (lease == round.leases.end()) {
        options_.on_note(absl::StrCat(kill.worker, " is not in round ",
                                      kill.round, ", and is not killed"));
        continue;
      }
      world_.After(lease->steps / 2 * StepTime(*machine),
                   [this, machine = machine.get(), n = kill.round] {
                     Kill(*machine, n);
                   });
    }
  }
}

void SimulatedRun::StopCoordinator() {
  if (server_->coordinator != nullptr) {
    bool stopped = false;
    world_.Spawn(server_->group, [this, &stopped] {
      server_->coordinator->Stop();
      stopped = true;
    });
    (void)StepUntil([&] { return stopped; });
  }
  server_->alive = false;
  wire_.set_server(nullptr);
  world_.End(server_->group);
  server_->coordinator.reset();
}

void SimulatedRun::StartWorkers() {
  for (const auto& machine : machines_) {
    if (options_.decisions == nullptr) {
      if (!machine->yet_to_join) StartWorker(*machine);
      continue;
    }
    if (!options_.decisions->StartIsDue(machine->worker.name)) continue;
    options_.decisions->Started(machine->worker.name);
    // Not on the fiber that tells of it.
    world_.After(absl::ZeroDuration(), [this, started = machine.get()] {
      if (started->running) BeginAnew(*started);
      StartWorker(*started);
    });
  }
}

void SimulatedRun::BeginAnew(Machine& machine) {
  End(machine);
  RemoveTree(options_.fs, JoinPath(options_.scratch, machine.worker.name));
  machine.take_over = true;
  options_.on_note(absl::StrCat(machine.worker.name,
                                " restarts without its scratch directory"));
}

void SimulatedRun::StartWorker(Machine& machine) {
  if (closing_) return;
  machine.running = true;
  machine.stop = false;
  machine.group = world_.NewGroup();
  world_.Spawn(machine.group, [this, &machine] { RunAgent(machine); });
}

void SimulatedRun::RunAgent(Machine& machine) {
  machine.files = std::make_unique<KillableFiles>(options_.fs);
  machine.metrics = std::make_unique<MetricsRegistry>();
  SimulatedPort::Options port;
  port.world = &world_;
  port.transport.wire = &wire_;
  port.transfer.fs = machine.files.get();
  port.transfer.draw = [&machine] { return machine.random.Uniform(); };
  port.transport.worker = machine.number;
  // A slow link is no reason to send a chunk again.
  port.transfer.progress_limit = absl::InfiniteDuration();
  port.offered = [&machine](const UpdateOffer& offer,
                            const std::string& content) {
    machine.encoding_loss.Offered(offer, content);
  };
  port.settled = [&machine](const UpdateOffer& offer,
                            const UploadOutcome& outcome) {
    machine.encoding_loss.Settled(offer, outcome);
  };
  if (options_.decisions != nullptr) {
    port.up_to = [this, name = machine.worker.name](uint32_t fragment) {
      return options_.decisions->UpTo(name, fragment);
    };
  }
  machine.port = std::make_unique<SimulatedPort>(port);
  AgentOptions options;
  options.worker = machine.worker.name;
  options.scratch = JoinPath(options_.scratch, machine.worker.name);
  options.take_over = machine.take_over;
  if (options_.decisions != nullptr) {
    options.direct = [this, name = machine.worker.name](uint64_t position,
                                                        const LocalState& local,
                                                        RunView* view) {
      return options_.decisions->Direct(name, position, local, view);
    };
  }
  options.checkpoint_every = options_.checkpoint_every;
  // A worker that is to be killed resumes bit for bit.
  options.checkpoint_with_update = !options_.kills.empty();
  options.fs = machine.files.get();
  options.clock = &world_;
  options.threads = &world_;
  options.random_bytes = [&machine](size_t n) {
    return machine.random.Bytes(n);
  };
  options.port = machine.port.get();
  options.metrics = machine.metrics.get();
  options.make_trainer = options_.make_trainer;
  options.before_take = [&machine](const RunSettings& settings,
                                   Anchors& anchors, uint32_t fragment) {
    RETURN_IF_ERROR(machine.dropper.BeforeTake(anchors));
    return machine.encoding_loss.BeforeTake(settings, anchors, fragment);
  };
  options.between_steps = [&machine](AgentSession& session, uint64_t, bool) {
    return machine.dropper.BeforeStep(*session.trainer);
  };
  options.residual_returned =
      std::bind_front(&EncodingLoss::Returned, &machine.encoding_loss);
  const FeederOptions text = {
      options.fs, JoinPath(options.scratch, "text-shards"),
      std::bind_front(&CoordinatorPort::ReadText, options.port), &world_,
      &world_};
  options.open_data = [this, &machine,
                       text]() -> absl::StatusOr<std::unique_ptr<BatchSource>> {
    ASSIGN_OR_RETURN(std::unique_ptr<BatchSource> data,
                     machine.worker.open_data ? machine.worker.open_data()
                                              : OpenRunText(text));
    return std::make_unique<PacedData>(
        std::move(data), &world_, [this, &machine] {
          return StepTime(machine) *
                 (1 + options_.jitter * (2 * machine.jitter.Uniform() - 1));
        });
  };
  options.stop_requested = [&machine] {
    return machine.stop || machine.leaving;
  };
  absl::Status status;
  {
    Agent agent(std::move(options));
    status = agent.Run();
  }
  if (!world_.ended(machine.group)) AgentEnded(machine, status);
}

// By itself.
void SimulatedRun::AgentEnded(Machine& machine, const absl::Status& status) {
  machine.ended = true;
  if (!status.ok()) {
    Fail(absl::Status(status.code(), absl::StrCat(machine.worker.name, ": ",
                                                  status.message())));
  } else if (!finished_.has_value() && !machine.leaving) {
    Fail(absl::AbortedError(
        absl::StrCat(machine.worker.name, " left before the run was over")));
  }
}

// As SIGKILL does.
void SimulatedRun::End(Machine& machine) {
  if (!machine.running) return;
  machine.running = false;
  machine.stop = true;
  if (machine.port != nullptr) machine.port->Kill();
  if (machine.files != nullptr) machine.files->Kill();
  world_.End(machine.group);
}

void SimulatedRun::Kill(Machine& machine, uint64_t round) {
  if (!machine.running || machine.ended) return;
  End(machine);
  options_.on_note(absl::StrCat(machine.worker.name, " is killed in round ",
                                round, ", back in ",
                                absl::FormatDuration(options_.back_after)));
  world_.After(options_.back_after, [this, &machine] { StartWorker(machine); });
}

absl::StatusOr<SimulationReport> SimulatedRun::Run() {
  RETURN_IF_ERROR(Check());
  StartCoordinator();
  const bool over = StepUntil([this] {
    if (options_.stop_requested()) Fail(absl::CancelledError("asked to stop"));
    CheckDecisions();
    return Over();
  });
  if (!over)
    Fail(absl::InternalError("the simulation is stuck: no event is pending"));
  closing_ = true;
  Tell(table_.Flush());
  SimulationReport report;
  if (failed_.ok()) {
    bool told = false;
    server_->coordinator->GetStatus([&](absl::StatusOr<StatusReport> status) {
      if (status.ok()) {
        report.status = *std::move(status);
      } else {
        Fail(status.status());
      }
      told = true;
    });
    (void)StepUntil([&] { return told; });
  }
  for (const auto& machine : machines_) End(*machine);
  StopCoordinator();
  RETURN_IF_ERROR(failed_);
  report.took = finished_.value_or(world_.Now());
  report.rounds = rounds_;
  for (size_t i = 0; i < options_.kills.size(); ++i) {
    if (kills_planned_.count(i) > 0) continue;
    options_.on_note(absl::StrCat(options_.kills[i].worker,
                                  " is not killed: the run ended before round ",
                                  options_.kills[i].round));
  }
  for (const auto& machine : machines_) {
    report.encoding_loss[machine->worker.name] =
        machine->encoding_loss.InUpdates();
    report.dropped_updates += machine->dropper.dropped();
  }
  if (options_.decisions != nullptr) {
    report.decisions = options_.decisions->outcome();
  }
  return report;
}

}  // namespace

absl::StatusOr<SimulationReport> Simulate(SimulationOptions options) {
  return SimulatedRun(std::move(options)).Run();
}

}  // namespace diloco::sim
