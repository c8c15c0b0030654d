#include "tests/sim/simulation.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/crc32c.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/journal.h"
#include "coordinator/store/partial_journal.h"
#include "coordinator/store/state_dir.h"
#include "tests/sim/first_run.h"
#include "tests/sim/sim_data.h"
#include "worker/runtime/text_batches.h"

namespace diloco::sim {
namespace {

constexpr char kRun[] = "sim";
constexpr char kEvalShard[] = "valid.bin";
constexpr char kCoordinator[] = "coordinator";
constexpr absl::Duration kEventsWait = absl::Hours(1000);

// Chunks are small, so that a file has several.
constexpr uint64_t kChunkBytes = 700;
constexpr uint64_t kDownloadChunkBytes = 2 * kChunkBytes;

// What the calls for one update and the version after it take on average:
// begin, chunks, finish, resolve, and half as many chunks back.
absl::Duration MeanTransfer(uint64_t update_bytes) {
  const auto chunks =
      static_cast<int64_t>((update_bytes + kChunkBytes - 1) / kChunkBytes);
  return (3 + chunks + (chunks + 1) / 2) * Network::kMeanTrip;
}

ModelConfig TinyModel(uint32_t fragments) {
  ModelConfig model;
  model.layers = static_cast<int>(1 + fragments / 9);  // Each has nine tensors.
  model.hidden = 8;
  model.heads = 2;
  model.kv_heads = 1;
  model.head_dim = 4;
  model.ffn = 8;
  model.vocab = 50;
  model.max_positions = 4;
  return model;
}

// A worker that was told so must not go on: here nobody has copied a scratch
// directory, given a worker other settings or made a second coordinator.
bool IsTurnedAway(const absl::Status& status) {
  return absl::IsPermissionDenied(status) ||
         absl::IsFailedPrecondition(status) ||
         absl::IsInvalidArgument(status) || absl::IsUnauthenticated(status);
}

}  // namespace

Simulation::Simulation(const SimOptions& options, const Plan& plan, Trace trace)
    : options_(options),
      plan_(plan),
      trace_(std::move(trace)),
      network_(&world_, options.seed, options.workers),
      random_(options.seed, "coordinator random") {
  network_.set_links(plan.link);
  settings_.run = kRun;
  settings_.seed = options.seed;
  settings_.model = TinyModel(options.fragments);
  settings_.train.seq_len = kSeqLen;
  settings_.leased_data = plan.policy.files != nullptr;
  settings_.train.batch_tokens = plan.policy.batch_tokens;
  settings_.train.tokens = plan.policy.train_tokens;
  settings_.train.schedule = ScheduleShape::kConstant;
  settings_.train.lr = plan.policy.inner_lr;
  settings_.join_ramp_steps = 3;
  settings_.join_probe = true;
  settings_.codec_up = plan.policy.codec_up;
  settings_.error_feedback = plan.error_feedback;
  settings_.stochastic_rounding = plan.policy.stochastic_rounding;
  settings_.codec_down = plan.down;
  settings_.late = plan.policy.late;
  settings_.fragments = {options.fragments > 1 ? FragmentPattern::kBalanced
                                               : FragmentPattern::kWhole,
                         options.fragments,
                         {}};
  settings_.stagger = plan.policy.stagger;
  settings_.whole_rounds = plan.policy.whole_rounds;
  settings_.overlap = plan.overlap;
  settings_.merge = plan.merge;
  settings_.mix = plan.mix;
  layout_ = *ModelLayout(settings_.model, settings_.fragments);
  settings_.layout_digest = layout_.ComputeDigest();
  initial_.resize(static_cast<size_t>(layout_.elements));
  Stream values(options.seed, "theta");
  for (float& value : initial_) {
    value = static_cast<float>(values.Uniform() - 0.5);
  }
  oracle_ = std::make_unique<Oracle>(plan.policy, plan.down, layout_, initial_,
                                     /*keep_versions=*/options.operations > 0);
  if (options.operations > 0) {
    keys_ = std::make_unique<Keys>(Keys::Options{
        .clock = &world_,
        .pool = options.seed % 2 == 0,
        .broken = [this](const std::string& what) { oracle_->Break(what); },
        .revoked =
            [this](const std::string& name) {
              server_->coordinator->Admin(
                  LeaveEvent{name, "its certificate was revoked"},
                  [](const absl::Status&) {});
            }});
    network_.set_gate([this](int worker) { return keys_->Admit(worker); });
  }
  if (options.store) {
    store_ = std::make_unique<SimStore>(&world_, options.seed, [this] {
      return IsServing() ? server_ : nullptr;
    });
  }
  for (int i = 0; i < options.workers; ++i) {
    workers_.push_back(
        std::make_unique<WorkerMachine>(options.seed, WorkerName(i)));
  }
}

Simulation::~Simulation() = default;

void Simulation::Say(const std::string& who, const std::string& what) {
  if (trace_) trace_(world_.Now(), who, what);
}

CoordinatorOptions Simulation::MakeCoordinatorOptions(
    std::shared_ptr<Server> server) {
  CoordinatorOptions options;
  options.run = kRun;
  options.policy = plan_.policy;
  if (options_.plant == Plant::kWrongWeight) {
    options.policy.weighting = plan_.policy.weighting == Weighting::kTokens
                                   ? Weighting::kUniform
                                   : Weighting::kTokens;
  }
  if (options_.plant == Plant::kForgetMomentum && starts_ > 1) {
    options.policy.step.momentum = 0;
  }
  options.settings = settings_;
  if (plan_.policy.interval_auto) LetIntervalChange(options);
  options.settings_digest = Sha256(options.settings_text);
  options.layout = layout_;
  options.state_dir = state_dir_;
  options.image_every = 4;
  if (Stream(options_.seed, "snapshots").Chance(0.5))
    options.deferred_snapshot_bytes = 0;
  options.spread_snapshots = options_.first_run
                                 ? FirstRun().state.spread
                                 : Stream(options_.seed, "spread").Chance(0.5);
  options.keep_images = 2;
  options.keep_every = KeepEvery();
  options.keep_in_rounds = options_.seed % 3 == 0;
  options.journal_segment_bytes = 8 << 10;
  options.initial_theta = [this](int64_t first, absl::Span<float> theta) {
    std::copy_n(&initial_[first], theta.size(), theta.begin());
    return absl::OkStatus();
  };
  if (plan_.policy.eval_every > 0) options.eval_shard = kEvalShard;
  options.fs = coordinator_fs_.get();
  options.clock = &world_;
  options.threads = &world_;
  options.random_bytes = [this](size_t n) { return random_.Bytes(n); };
  metrics_ = std::make_shared<MetricsRegistry>();
  options.metrics = metrics_.get();
  options.on_fatal = [this, life = coordinator_life_,
                      server = std::weak_ptr<Server>(server)](
                         const absl::Status& status) {
    const std::shared_ptr<Server> dying = server.lock();
    if (dying == nullptr || !dying->alive) return;
    dying->alive = false;
    if (life == coordinator_life_) coordinator_fs_->StopAfter(1);
    Say(kCoordinator, absl::StrCat("ends: ", std::string(status.message())));
    if (absl::IsInvalidArgument(status) || absl::IsInternal(status)) {
      oracle_->Break(absl::StrCat("the coordinator cannot go on: ",
                                  std::string(status.message())));
    }
    world_.After(absl::ZeroDuration(), [this, life] {
      if (life == coordinator_life_) EndCoordinator(false, 0, kSupervisorPause);
    });
  };
  return options;
}

bool Simulation::IsServing() const {
  return server_ != nullptr && server_->coordinator != nullptr &&
         server_->alive;
}

void Simulation::Route() {
  network_.set_server(cut_off_ != nullptr ? cut_off_
                      : IsServing()       ? server_
                                          : nullptr);
}

void Simulation::NewCoordinatorMachine() {
  if (store_ != nullptr) store_->RestoreJournalObject();
  coordinator_fs_ = std::make_shared<FaultFileSystem>();
  // Ids of two bytes, all 0.
  const absl::Status shard = WriteFileAtomic(
      coordinator_fs_.get(), kEvalShard,
      std::string(2 * (kEvalWindows * settings_.train.seq_len + 1), '\0'));
  DILOCO_CHECK(shard.ok()) << shard.message();
}

absl::StatusOr<std::shared_ptr<Coordinator>> Simulation::RecoverOrTakeOver(
    const std::shared_ptr<Server>& server) {
  CoordinatorOptions options = MakeCoordinatorOptions(server);
  // The coordinator needs these for as long as anybody refers to it.
  const auto keep = [candidate = candidate_, metrics = metrics_,
                     fs = coordinator_fs_](Coordinator* ended) {
    delete ended;
  };
  if (const std::shared_ptr<SimStore::Candidate> candidate = candidate_) {
    if (!server->alive) return absl::CancelledError("it has ended");
    ASSIGN_OR_RETURN(candidate->mirror,
                     Mirror::Open({candidate->access->bucket.get(),
                                   {},
                                   state_dir_,
                                   kRun,
                                   options.journal_segment_bytes,
                                   options.fs,
                                   &world_,
                                   &world_,
                                   options.random_bytes,
                                   /*with_secrets=*/true,
                                   /*of_coordinator=*/true}));
    candidate->leadership = std::make_unique<Leadership>(*candidate->mirror);
    options.store = candidate->leadership.get();
    RETURN_IF_ERROR(options.store->Acquire(
        {.while_waiting = [](bool) { return absl::OkStatus(); },
         .on_deposed = options.on_fatal}));
  }
  ASSIGN_OR_RETURN(std::unique_ptr<Coordinator> started,
                   Coordinator::Start(std::move(options)));
  return std::shared_ptr<Coordinator>(started.release(), keep);
}

void Simulation::StartCoordinator() {
  if (starts_++ > 0 && keys_ != nullptr) keys_->Open();
  const uint64_t life = ++coordinator_life_;
  auto server = std::make_shared<Server>(&world_);
  server_ = server;
  if (store_ != nullptr) {
    candidate_ = std::make_shared<SimStore::Candidate>();
    candidate_->fs = coordinator_fs_;
    candidate_->access = store_->Connect();
  }
  world_.Spawn(server->group, [this, server, life] {
    absl::StatusOr<std::shared_ptr<Coordinator>> started =
        RecoverOrTakeOver(server);
    if (!server->alive) return;  // It ended meanwhile.
    if (!started.ok()) {
      Say(kCoordinator, absl::StrCat("does not start: ",
                                     std::string(started.status().message())));
      if (absl::IsFailedPrecondition(started.status()) ||
          absl::IsInvalidArgument(started.status()) ||
          (absl::IsDataLoss(started.status()) &&
           !absl::StrContains(started.status().message(), "planted fault"))) {
        oracle_->Break(absl::StrCat("the coordinator does not start: ",
                                    std::string(started.status().message())));
      }
      world_.After(absl::ZeroDuration(), [this, life] {
        if (life == coordinator_life_) {
          EndCoordinator(false, 0, kSupervisorPause);
        }
      });
      return;
    }
    server->Serve(*std::move(started));
    Say(kCoordinator,
        absl::StrCat("serves, epoch ", server->coordinator->fencing().epoch));
    CheckJournal();
    lineage_pending_ = false;
    oracle_->Restarted(world_.Now());
    Route();
    ReadFacts(server);
  });
}

void Simulation::EndProcess(Server& server, SimStore::Candidate* candidate) {
  server.alive = false;
  if (candidate != nullptr) candidate->Kill();
  world_.Spawn(server.group, [&server] {
    if (server.coordinator != nullptr) server.coordinator->Stop();
  });
  world_.End(server.group);
  server.coordinator.reset();
}

void Simulation::EndCoordinator(bool power_cut, uint64_t keep,
                                absl::Duration down) {
  const std::shared_ptr<Server> server = std::exchange(server_, nullptr);
  if (server == nullptr) return;
  ++coordinator_life_;
  Route();
  network_.ServerEnded(*server);
  coordinator_fs_->StopAfter(1);
  EndProcess(*server, std::exchange(candidate_, nullptr).get());
  if (power_cut) {
    if (store_ != nullptr) store_->RestoreJournalObject();
    coordinator_fs_->CrashKeeping(keep);
  } else {
    coordinator_fs_->KillProcess();
  }
  Say(kCoordinator, absl::StrCat("is down for ", absl::FormatDuration(down)));
  const uint64_t life = coordinator_life_;
  world_.After(down, [this, life] {
    if (life == coordinator_life_) StartCoordinator();
  });
}

// Everything that the journal holds at a start, against what was seen.
void Simulation::CheckJournal() {
  CheckKeptModels();
  uint64_t last = 0;
  const auto visit = [&](const Journal::Record& record) -> absl::Status {
    ASSIGN_OR_RETURN(const Fact fact, DecodeFact(record.type, record.payload));
    last = record.sequence;
    oracle_->Durable(record.sequence, fact, world_.Now());
    return absl::OkStatus();
  };
  FileSystem* const fs = coordinator_fs_.get();
  const absl::Status scanned =
      MissingEarlyRecords(fs, state_dir_) > 0
          ? store_->ScanJournal(visit)
          : Journal::Scan(fs, state_dir_, visit).status();
  if (!scanned.ok()) {
    oracle_->Break(
        absl::StrCat("the journal cannot be read: ", scanned.message()));
  }
  oracle_->Recovered(last);
}

void Simulation::ReadFacts(std::shared_ptr<Server> server) {
  server->coordinator->GetEvents(
      oracle_->facts(), kEventsWait,
      [this, server](absl::StatusOr<EventsOutcome> events) {
        if (!events.ok()) return;
        TakeFacts(server, *events);
      });
}

void Simulation::TakeFacts(const std::shared_ptr<Server>& server,
                           const EventsOutcome& events) {
  for (const EventReport& event : events.events) {
    oracle_->Durable(event.sequence, event.fact, world_.Now());
    if (std::holds_alternative<VersionPublished>(event.fact))
      published_at_ = world_.Now();
    const EncodedFact record = EncodeFact(event.fact);
    journal_crc_ = ExtendCrc32c(journal_crc_, record.payload);
    if (!trace_) continue;
    const std::string type = FactTypeName(record.type);
    std::string more;
    if (const auto* closed = std::get_if<RoundClosed>(&event.fact)) {
      more = absl::StrCat(" round ", closed->round, ": ", closed->reason);
    } else if (const auto* published =
                   std::get_if<VersionPublished>(&event.fact)) {
      more = absl::StrCat(" ", published->version, " digest ",
                          published->digest.Short());
    } else if (const auto* joined = std::get_if<WorkerJoined>(&event.fact)) {
      more = absl::StrCat(" ", joined->worker, joined->fresh ? " fresh" : "");
    } else if (const auto* update = std::get_if<UpdateCommitted>(&event.fact)) {
      more = absl::StrCat(" ", update->worker, " round ", update->round, " ",
                          update->value.tokens, " tokens");
    } else if (const auto* gone = std::get_if<WorkerDeparted>(&event.fact)) {
      more = absl::StrCat(" ", gone->worker, ": ", gone->reason);
    } else if (const auto* opened = std::get_if<RoundOpened>(&event.fact)) {
      more = absl::StrCat(" round ", opened->round, ": ", opened->reason);
    } else if (const auto* extended = std::get_if<RoundExtended>(&event.fact)) {
      more = absl::StrCat(" round ", extended->round, ": ", extended->reason);
    } else if (const auto* added = std::get_if<LeaseAdded>(&event.fact)) {
      more = absl::StrCat(" round ", added->round, ": ", added->lease.worker,
                          " ", added->reason);
    } else if (const auto* leased = std::get_if<DataLeased>(&event.fact)) {
      more = absl::StrCat(" ", leased->worker, ": ", leased->grant.first,
                          " to ", EndOf(leased->grant));
    } else if (const auto* taken = std::get_if<DataReclaimed>(&event.fact)) {
      more = absl::StrCat(" ", taken->worker);
    } else if (const auto* out = std::get_if<UpdateWithdrawn>(&event.fact)) {
      more = absl::StrCat(" ", out->worker, ": ", out->reason);
    } else if (const auto* finished = std::get_if<RunFinished>(&event.fact)) {
      more = absl::StrCat(": ", finished->reason);
    }
    Say(kCoordinator, absl::StrCat(type, more));
  }
  if (server->alive) ReadFacts(server);
}

void Simulation::StartWorker(int worker) {
  WorkerMachine& machine = *workers_[static_cast<size_t>(worker)];
  if (machine.running || machine.finished) return;
  if (keys_ != nullptr && !(IsServing() && keys_->Establish(worker))) {
    return world_.After(kSupervisorPause,
                        [this, worker] { StartWorker(worker); });
  }
  ++machine.life;
  machine.running = true;
  machine.stop = false;
  machine.group = world_.NewGroup();
  Say(WorkerName(worker), "starts");
  world_.Spawn(machine.group, [this, worker] { RunAgent(worker); });
}

void Simulation::RunAgent(int worker) {
  WorkerMachine& machine = *workers_[static_cast<size_t>(worker)];
  SimulatedPort::Options port;
  port.world = &world_;
  port.transport.wire = &network_;
  port.transfer.fs = machine.fs.get();
  port.transfer.draw = [&machine] { return machine.random.Uniform(); };
  port.transport.worker = worker;
  port.transport.download_chunk_bytes = kDownloadChunkBytes;
  port.transfer.max_chunk_bytes = kChunkBytes;
  if (store_ != nullptr) port.transport.store = store_->ForWorkers();
  port.offered = [this, worker, &machine](const UpdateOffer& offer,
                                          const std::string& content) {
    if (IsOfPastLineage(worker)) return;
    StepIds& steps = machine.taken[{
        offer.round, oracle_->state().lineage + offer.digest.ToBytes()}];
    if (machine.trainer != nullptr && steps.empty()) {
      // A process that has found the update on its disk has taken nothing.
      const StepIds& taken = machine.trainer->taken(offer.fragment);
      steps = taken.empty() ? machine.trainer->window(offer.fragment) : taken;
    }
    oracle_->Offered(worker, offer, content, steps);
  };
  port.settled = [this, worker](const UpdateOffer& offer,
                                const UploadOutcome& outcome) {
    if (IsOfPastLineage(worker)) return;
    oracle_->Settled(worker, offer, outcome);
    if (outcome.kind != UploadOutcome::Kind::kAccepted) {
      Say(WorkerName(worker),
          absl::StrCat("round ", offer.round,
                       " did not take its update: ", outcome.reason));
    }
  };
  port.transport.validating = [this, worker](uint32_t fragment,
                                             uint64_t round) {
    Say(WorkerName(worker), absl::StrCat("awaits the validation of fragment ",
                                         fragment, " round ", round));
    oracle_->AwaitsValidation(worker, fragment, round, world_.Now());
  };
  port.reported = [this, worker](const ProgressReport& report) {
    if (report.state == "repairing" || IsOfPastLineage(worker)) return;
    if (report.digest.has_value()) {
      oracle_->Holds(worker, 0, report.version, *report.digest);
    }
    for (const WindowReport& other : report.others) {
      if (!other.digest.has_value()) continue;
      oracle_->Holds(worker, other.fragment, other.version, *other.digest);
    }
  };
  machine.port = std::make_unique<SimulatedPort>(port);
  machine.metrics = std::make_unique<MetricsRegistry>();
  AgentOptions options;
  options.worker = WorkerName(worker);
  options.scratch = kScratch;
  if (plan_.orderly) options.drain_timeout = absl::Hours(1);
  options.checkpoint_every = plan_.checkpoint_every;
  // Both recovery rules meet in most runs.
  options.checkpoint_with_update = (options_.seed + worker) % 3 == 0;
  options.fs = machine.fs.get();
  options.clock = &world_;
  options.threads = &world_;
  options.random_bytes = [&machine](size_t n) {
    return machine.random.Bytes(n);
  };
  options.port = machine.port.get();
  options.metrics = machine.metrics.get();
  const auto held = std::make_shared<const LocalState*>();
  options.direct = [held](uint64_t, const LocalState& local, RunView*) {
    *held = &local;
    return AgentOptions::Direction::kAsItSees;
  };
  options.make_trainer =
      [this, worker, held, &machine](
          const RunSettings&,
          const Layout& layout) -> absl::StatusOr<std::unique_ptr<Trainer>> {
    SimTrainer::Hooks trainer;
    trainer.spend = [this, worker, &machine] {
      world_.Sleep(plan_.step * plan_.factor[static_cast<size_t>(worker)] *
                   machine.slow);
    };
    trainer.note = [this, worker, &machine](uint64_t tokens) {
      return oracle_->MakeStep(worker, tokens,
                               plan_.step *
                                   plan_.factor[static_cast<size_t>(worker)] *
                                   machine.slow);
    };
    trainer.found = [this](const StepIds& steps) { oracle_->Found(steps); };
    trainer.ahead = [held](uint32_t fragment) {
      return (*held)->fragments[fragment].ahead.steps;
    };
    trainer.keep_delivered = options_.plant == Plant::kCountTwice;
    auto made = std::make_unique<SimTrainer>(
        layout, 0.5f + 0.25f * static_cast<float>(worker), std::move(trainer));
    machine.trainer = made.get();
    return made;
  };
  options.open_data =
      [this, worker,
       &machine]() -> absl::StatusOr<std::unique_ptr<BatchSource>> {
    const auto read = [this, worker](const TextRange& range,
                                     const CancelFlag&) {
      return plan_.text->Read(world_, worker, range);
    };
    if (plan_.text != nullptr)
      return OpenRunText({machine.fs.get(), JoinPath(kScratch, "text-shards"),
                          read, &world_, &world_});
    return std::make_unique<SimData>(worker,
                                     plan_.files[static_cast<size_t>(worker)]);
  };
  options.stop_requested = [&machine] { return machine.stop; };
  options.after_apply = [this, worker](uint64_t version, Trainer& trainer) {
    // Of several fragments the beats tell.
    if (layout_.fragments.size() > 1 || IsOfPastLineage(worker)) return;
    oracle_->Holds(worker, 0, version, trainer.AnchorDigest(0));
  };
  absl::Status status;
  {
    Agent agent(std::move(options));
    status = agent.Run();
    if (plan_.orderly && agent.left_early() && !world_.ended(machine.group))
      oracle_->LeftInGoodOrder(worker);
  }
  machine.trainer = nullptr;
  if (world_.ended(machine.group)) return;  // It was killed.
  AgentEnded(worker, status);
}

// By itself; what was planned for it comes as if it had not.
void Simulation::AgentEnded(int worker, const absl::Status& status) {
  WorkerMachine& machine = *workers_[static_cast<size_t>(worker)];
  const uint64_t life = machine.life;
  Say(WorkerName(worker), absl::StrCat("ends: ", status.ToString()));
  // Keys judges the refusals of certificates.
  const bool revoked = absl::IsPermissionDenied(status) &&
                       absl::StrContains(status.message(), "dilococtl invite");
  if (IsTurnedAway(status) && !revoked) {
    oracle_->Break(absl::StrCat(WorkerName(worker),
                                " was turned away: ", status.ToString()));
  }
  const bool over = oracle_->state().finished;
  absl::Duration pause = kSupervisorPause;
  if (machine.stop || machine.drained) pause = machine.back_after;
  const bool drained = std::exchange(machine.drained, false);
  world_.After(absl::ZeroDuration(),
               [this, worker, life, over, status, pause, drained] {
                 WorkerMachine& ended = *workers_[static_cast<size_t>(worker)];
                 if (ended.life != life || !ended.running) return;
                 world_.End(ended.group);
                 ended.port.reset();
                 ended.fs->KillProcess();
                 ended.running = false;
                 if (over && status.ok() && !ended.stop && !drained) {
                   ended.finished = true;
                   return;
                 }
                 world_.After(pause, [this, worker, life] {
                   if (workers_[static_cast<size_t>(worker)]->life == life) {
                     StartWorker(worker);
                   }
                 });
               });
}

void Simulation::EndWorker(int worker, bool power_cut, uint64_t keep,
                           absl::Duration down) {
  WorkerMachine& machine = *workers_[static_cast<size_t>(worker)];
  if (!machine.running) return;
  const uint64_t life = ++machine.life;
  machine.running = false;
  machine.stop = true;
  if (machine.port != nullptr) machine.port->Kill();
  machine.fs->StopAfter(1);
  // Until a later life finds them in a checkpoint.
  if (machine.trainer != nullptr) oracle_->Lost(machine.trainer->unsent());
  world_.End(machine.group);
  machine.port.reset();
  if (power_cut) {
    machine.fs->CrashKeeping(keep);
  } else {
    machine.fs->KillProcess();
  }
  world_.After(down, [this, worker, life] {
    if (workers_[static_cast<size_t>(worker)]->life == life) {
      StartWorker(worker);
    }
  });
}

bool Simulation::AllDone() const {
  return std::all_of(workers_.begin(), workers_.end(),
                     [](const auto& machine) { return machine->finished; });
}

void Simulation::Look() {
  const absl::Duration passed = world_.Now() - looked_;
  looked_ = world_.Now();
  const bool served = cut_off_ == nullptr && server_ != nullptr &&
                      server_->coordinator != nullptr &&
                      server_->coordinator->NotReady().empty() &&
                      (candidate_ == nullptr ||
                       candidate_->leadership->report().trouble.empty());
  if (!served) return oracle_->StoodStill(passed);
  oracle_->CheckDeadline(looked_);
  if (oracle_->diverged() || looked_ - published_at_ > Health::kLongestIdle)
    ReadHealth();
  for (int i = 0; i < options_.workers; ++i) {
    const WorkerMachine& machine = *workers_[static_cast<size_t>(i)];
    if (machine.running && machine.port != nullptr && machine.port->busy() &&
        !network_.IsCut(i)) {
      busy_ += passed;
    }
  }
}

// The leader gets some quiet time, in which it repairs what is still missing.
void Simulation::CheckRetainedVersions() {
  settling_ = true;
  absl::Status whole = absl::UnavailableError("no coordinator serves");
  for (const Instant end = world_.Now() + absl::Hours(1); world_.Now() < end;) {
    if (IsServing())
      whole = store_->CheckVersions(coordinator_fs_.get(), state_dir_);
    whole.Update(CheckCadence(oracle_->state()));
    if (whole.ok()) return;
    const Instant again = world_.Now() + absl::Seconds(15);
    world_.At(again, [] {});
    while (world_.Now() < again) world_.Step();
  }
  oracle_->Break(
      absl::StrCat("a retained version is not whole: ", whole.message()));
}

SimResult Simulation::Run() {
  for (size_t i = 0; i < plan_.faults.size(); ++i) {
    const bool kept = !options_.only.has_value() ||
                      std::find(options_.only->begin(), options_.only->end(),
                                i) != options_.only->end();
    if (!kept) continue;
    world_.At(plan_.faults[i].at, [this, i] {
      if (!settling_) Strike(plan_.faults[i]);
    });
  }
  NewCoordinatorMachine();
  if (options_.plant == Plant::kSkipFsync) coordinator_fs_->set_sync_lies(true);
  StartCoordinator();
  for (int i = 0; i < options_.workers; ++i) {
    world_.At(plan_.start[static_cast<size_t>(i)],
              [this, i] { StartWorker(i); });
  }
  const Instant limit = 12 * plan_.nominal + absl::Hours(1);
  while (oracle_->broken().empty() && verdict_.empty() && !AllDone()) {
    if (!world_.Step()) {
      oracle_->Break("nothing will ever happen any more");
      break;
    }
    if (world_.Now() - looked_ >= absl::Seconds(1)) Look();
    if (world_.Now() > limit) {
      oracle_->Break(absl::StrCat("the run does not end: at version ",
                                  oracle_->state().fragments.empty()
                                      ? 0
                                      : oracle_->state().fragments[0].version,
                                  " after ", absl::FormatDuration(limit)));
    }
  }
  SimResult result;
  result.took = world_.Now();
  result.verdict = verdict_;
  result.operations = done_;
  if (keys_ != nullptr) result.operations.enrolments = keys_->enrolments();
  StepIds outstanding;
  for (const auto& machine : workers_) {
    if (machine->trainer == nullptr) continue;
    const StepIds window = machine->trainer->unsent();
    outstanding.insert(outstanding.end(), window.begin(), window.end());
  }
  if (oracle_->broken().empty()) oracle_->Close(outstanding);
  if (options_.mixture && oracle_->state().finished) {
    const std::string missed = MissedShare(plan_.policy, oracle_->state());
    if (!missed.empty()) oracle_->Break(missed);
  }
  result.ledger = oracle_->ledger();
  const absl::Duration transfers = static_cast<int64_t>(result.ledger.updates) *
                                   MeanTransfer(result.ledger.update_bytes);
  result.busy = std::max(absl::ZeroDuration(), busy_ - transfers);
  if (store_ != nullptr && oracle_->broken().empty()) CheckRetainedVersions();
  CheckKeptModels();
  result.broken = oracle_->broken();
  if (!result.broken.empty()) Say("oracle", result.broken);
  for (int i = 0; i < options_.workers; ++i) {
    EndWorker(i, false, 0, absl::ZeroDuration());
  }
  EndCoordinator(false, 0, absl::ZeroDuration());
  if (end_paused_) std::exchange(end_paused_, nullptr)();
  result.restarts = starts_ - 1;
  result.facts = oracle_->facts();
  result.journal_crc = journal_crc_;
  result.tokens_made = oracle_->tokens_made();
  result.tokens_folded = oracle_->tokens_folded() / options_.fragments;
  result.digest = oracle_->digest();
  result.version = ThetaVersion(oracle_->state());
  return result;
}

}  // namespace diloco::sim
