// How the faults of a plan strike the machines of a simulated run.
#include <algorithm>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "coordinator/store/state_dir.h"
#include "tests/sim/simulation.h"

namespace diloco::sim {
namespace {

// A crash that waits for a change of the files comes after so long anyhow.
constexpr absl::Duration kCrashPatience = absl::Seconds(20);
constexpr absl::Duration kRepairPatience = absl::Seconds(40);
constexpr uint64_t kRoomOfFullDisk = 300;

}  // namespace

void Simulation::Strike(const Fault& fault) {
  const bool of_coordinator = fault.worker < 0;
  // Faults of the coordinator do not use it.
  WorkerMachine* const machine =
      workers_[static_cast<size_t>(std::max(0, fault.worker))].get();
  FaultFileSystem* const fs =
      of_coordinator ? coordinator_fs_.get() : machine->fs.get();
  Say("plan", Describe(fault));
  switch (fault.kind) {
    case FaultKind::kCoordinatorCrash:
    case FaultKind::kRottenImage: {
      if (server_ == nullptr) return;
      const auto crash = [this, fault, life = coordinator_life_] {
        if (life != coordinator_life_) return;
        EndCoordinator(fault.power_cut, fault.keep, fault.lasts);
        if (fault.kind == FaultKind::kRottenImage) RotImage(fault);
      };
      // The coordinator crashes in the middle of its next file operations.
      coordinator_fs_->StopAfter(
          fault.n, [this, crash, server = std::weak_ptr<Server>(server_)] {
            if (const auto dying = server.lock()) dying->alive = false;
            world_.After(absl::ZeroDuration(), crash);
          });
      world_.After(kCrashPatience, crash);
      return;
    }
    case FaultKind::kWorkerCrash: {
      if (!machine->running) return;
      const auto crash = [this, fault, life = machine->life] {
        if (workers_[static_cast<size_t>(fault.worker)]->life == life) {
          EndWorker(fault.worker, fault.power_cut, fault.keep, fault.lasts);
        }
      };
      fs->StopAfter(fault.n, [this, machine, crash] {
        if (machine->port != nullptr) machine->port->Kill();
        world_.After(absl::ZeroDuration(), crash);
      });
      world_.After(kCrashPatience, crash);
      return;
    }
    case FaultKind::kWorkerLosesScratch:
      if (!machine->running) return;
      EndWorker(fault.worker, false, 0, fault.lasts);
      machine->fs = std::make_unique<FaultFileSystem>();
      if (keys_ != nullptr) keys_->Lose(fault.worker);
      return;
    case FaultKind::kWorkerLeaves:
      machine->stop = true;
      machine->back_after = fault.lasts;
      return;
    case FaultKind::kCut:
      network_.Cut(fault.worker, fault.lasts);
      return;
    case FaultKind::kSlow:
      machine->slow = fault.factor;
      world_.After(fault.lasts, [machine] { machine->slow = 1; });
      return;
    case FaultKind::kDiskFull:
      fs->set_space(fs->bytes_used() + kRoomOfFullDisk);
      world_.After(fault.lasts, [this, fault] {
        FaultFileSystem* const disk =
            fault.worker < 0
                ? coordinator_fs_.get()
                : workers_[static_cast<size_t>(fault.worker)]->fs.get();
        disk->set_space(UINT64_MAX);
        Say("plan", fault.worker < 0 ? "the coordinator's disk has space"
                                     : "a worker's disk has space");
      });
      return;
    case FaultKind::kFailedSync:
      if (fault.n % 3 == 0) return fs->FullAtSync(fault.n);
      fs->FailSync(fault.n);
      return;
    case FaultKind::kFailedWrite:
      fs->FailWrite(fault.n, fault.keep);
      return;
    case FaultKind::kLostRequest:
    case FaultKind::kLostReply:
    case FaultKind::kLateRequest:
    case FaultKind::kRepeated:
    case FaultKind::kCorrupted:
      network_.Arm(fault);
      return;
    case FaultKind::kPause:
      Order(PauseEvent{true, "the plan"}, [this, fault] {
        world_.After(fault.lasts, [this] {
          Order(PauseEvent{false, ""}, nullptr);
        });
      });
      return;
    case FaultKind::kDrain:
      // The operator first pins a recent version, which may be gone already.
      if (IsServing()) {
        const uint64_t newest = ThetaVersion(oracle_->state());
        server_->coordinator->ChangeKept(
            {.name = newest - std::min<uint64_t>(newest, fault.keep % 5)},
            [](const absl::StatusOr<std::string>&) {});
      }
      machine->back_after = fault.lasts;
      machine->drained = true;
      Order(DrainEvent{WorkerName(fault.worker)}, nullptr);
      return;
    case FaultKind::kBackup:
    case FaultKind::kRollback:
    case FaultKind::kRestore:
    case FaultKind::kRevoke:
      return Operate(fault);
    case FaultKind::kLeaderLost:
      EndCoordinator(false, 0, absl::ZeroDuration());
      return NewCoordinatorMachine();
    case FaultKind::kLeaderPaused:
      return PauseLeader(fault);
    case FaultKind::kLeaderCutOff:
      return CutOffLeader(fault);
    case FaultKind::kLostJournal:
      return LoseJournalObject(fault);
    case FaultKind::kStoreDown:
    case FaultKind::kStoreThrottles:
    case FaultKind::kLostStoreReply:
    case FaultKind::kDamagedSlice:
    case FaultKind::kSlowAggregator:
    case FaultKind::kLostSlice:
    case FaultKind::kLostManifest:
    case FaultKind::kBucketFull:
      return store_->Strike(fault);
  }
}

std::shared_ptr<Server> Simulation::StartSecondCoordinator() {
  std::shared_ptr<Server> first = std::exchange(server_, nullptr);
  coordinator_fs_->StopAfter(0);
  end_paused_ = [this, first, candidate = candidate_] {
    EndProcess(*first, candidate.get());
  };
  NewCoordinatorMachine();
  StartCoordinator();
  return first;
}

void Simulation::CutOffLeader(const Fault& fault) {
  if (!IsServing() || end_paused_) return;
  SimStore::Candidate* const leader = candidate_.get();  // end_paused_ owns it.
  leader->access->cut_off = true;
  cut_off_ = StartSecondCoordinator();
  WatchCutOffLeader(leader, world_.Now(), fault.lasts);
}

// Does for the leader only what its ControlPort does.
void Simulation::WatchCutOffLeader(SimStore::Candidate* leader, Instant since,
                                   absl::Duration delay) {
  if (cut_off_ != nullptr &&
      (!cut_off_->alive || leader->leadership->IsCutOff())) {
    Say("plan", "the cut-off leader closes its port");
    Server connections(nullptr);
    network_.ServerEnded(connections);
    cut_off_.reset();
    Route();
  }
  if (cut_off_ != nullptr &&
      world_.Now() - since > 2 * StoreLocation().takeover_after)
    return oracle_->Break("a leader that is cut off keeps its workers");
  if (cut_off_ != nullptr || !IsServing()) {
    return world_.After(absl::Seconds(1),
                        [=, this] { WatchCutOffLeader(leader, since, delay); });
  }
  world_.After(delay, [this, leader] {
    Say("plan", "the cut-off leader reaches the store again");
    leader->access->cut_off = false;
    world_.After(absl::Seconds(10), [this, leader] {
      const bool went_on =
          leader->leadership->report().leads && !leader->leadership->IsCutOff();
      std::exchange(end_paused_, nullptr)();
      if (went_on) oracle_->Break("a deposed leader has opened its port again");
    });
  });
}

// A former leader that is still running could take the place of a lost claim.
void Simulation::LoseJournalObject(const Fault& fault) {
  if (!IsServing() || end_paused_) return;
  const std::string key =
      store_->LoseJournalObject(fault, coordinator_fs_.get(), state_dir_);
  if (key.empty()) return;
  Say("plan", "the store loses " + key);
  WatchLostObject(absl::ZeroDuration());
}

void Simulation::WatchLostObject(absl::Duration waited) {
  if (!store_->IsJournalObjectLost()) return;
  if (!IsServing() || store_->WasImpairedSince(world_.Now()))
    waited = absl::ZeroDuration();
  if (waited > kRepairPatience)
    return oracle_->Break("a lost part of the journal was not put back");
  world_.After(absl::Seconds(1),
               [this, waited] { WatchLostObject(waited + absl::Seconds(1)); });
}

// The leader's threads run until they need the store, the worst place to wake
// up in. Once it wakes, the workers' calls reach it again for a while.
void Simulation::PauseLeader(const Fault& fault) {
  if (!IsServing() || end_paused_) return;
  const auto access = candidate_->access;
  access->frozen_until = absl::InfiniteDuration();
  const std::shared_ptr<Server> paused = StartSecondCoordinator();
  Route();
  WakeAfterTakeover(paused, access, fault.lasts);
}

void Simulation::WakeAfterTakeover(
    const std::shared_ptr<Server>& paused,
    const std::shared_ptr<SimStore::Access>& access, absl::Duration delay) {
  world_.After(delay, [=, this] {
    if (!IsServing())
      return WakeAfterTakeover(paused, access, absl::Seconds(1));
    Say("plan", "the paused leader wakes");
    access->frozen_until = world_.Now() + absl::Seconds(1);
    network_.set_server(paused);
    world_.After(absl::Seconds(3), [this] { Route(); });
    world_.After(absl::Seconds(10), [this, paused] {
      const bool went_on = paused->alive;
      std::exchange(end_paused_, nullptr)();
      if (went_on &&
          !store_->WasImpairedSince(world_.Now() - absl::Seconds(10)))
        oracle_->Break("a deposed leader has not stopped");
    });
  });
}

// Damages one of the newest snapshot's two files, once in a run. An older
// snapshot must exist, because nothing can repair the loss of both.
void Simulation::RotImage(const Fault& fault) {
  const std::string dir = JoinPath(state_dir_, kImageDir);
  absl::StatusOr<std::vector<std::string>> names = coordinator_fs_->List(dir);
  if (rotten_ || !names.ok() || store_ != nullptr) return;
  // A full disk may have cost the uploads that rebuild the snapshot.
  for (const Fault& other : plan_.faults) {
    const bool full = other.kind == FaultKind::kDiskFull;
    if (full && other.worker < 0 && other.at <= world_.Now()) return;
  }
  // Each fragment has images of its own.
  const std::string prefix =
      absl::StrFormat("f%02d-", fault.keep % options_.fragments);
  std::vector<std::string> images;
  for (const std::string& name : *names) {
    if (absl::StartsWith(name, prefix) &&
        absl::EndsWith(name, fault.n % 2 == 0 ? ".theta" : ".momentum")) {
      images.push_back(name);
    }
  }
  std::sort(images.begin(), images.end());
  if (images.size() < 2) return;
  rotten_ = true;
  Say("plan", absl::StrCat(images.back(), " rots"));
  coordinator_fs_->FlipBit(JoinPath(dir, images.back()), 150 + fault.keep % 100,
                           fault.n % 8);
}

// Retries `event` until the coordinator takes it, then calls `then`, if set.
void Simulation::Order(const Event& event, const std::function<void()>& then) {
  const auto again = [this, event, then] {
    world_.After(absl::Seconds(1), [this, event, then] { Order(event, then); });
  };
  if (!IsServing()) return again();
  server_->coordinator->Admin(
      event, [again, then, server = std::weak_ptr<Server>(server_)](
                 const absl::Status& status) {
        const std::shared_ptr<Server> asked = server.lock();
        if (asked == nullptr || !asked->alive || absl::IsUnavailable(status)) {
          return again();
        }
        if (then) then();
      });
}

}  // namespace diloco::sim
