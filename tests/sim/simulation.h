// One simulated run: the real coordinator and real agents, each on a machine of
// its own with a disk in memory, over the simulated network, with the faults of
// a plan. The same options give the same trace, always.
//
//   Simulation simulation(options, plan, trace);
//   const SimResult result = simulation.Run();
#ifndef TESTS_SIM_SIMULATION_H_
#define TESTS_SIM_SIMULATION_H_

#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/fiber_world.h"
#include "tests/sim/keys.h"
#include "tests/sim/network.h"
#include "tests/sim/oracle.h"
#include "tests/sim/plan.h"
#include "tests/sim/store.h"
#include "tests/support/fault_file_system.h"
#include "worker/runtime/agent.h"
#include "worker/simulate/simulated_port.h"

namespace diloco::sim {

// Those that took effect.
struct Operations {
  uint64_t backups = 0;
  uint64_t rollbacks = 0;
  uint64_t restores = 0;
  uint64_t readmitting_restores = 0;  // A revoked key was confirmed.
  uint64_t enrolments = 0;
  uint64_t revocations = 0;
};

struct SimResult {
  std::string broken;  // Empty: everything held.
  // The coordinator's finding, if the model diverged. The run ends with it.
  std::string verdict;
  Operations operations;
  absl::Duration took;  // Virtual.
  uint64_t version = 0;
  Digest digest;
  uint64_t facts = 0;
  uint32_t journal_crc = 0;  // It covers every byte of every record.
  uint64_t tokens_made = 0;
  uint64_t tokens_folded = 0;
  int restarts = 0;  // Of the coordinator.
  // Of all workers together.
  Oracle::Ledger ledger;
  // In which an agent waited for a call of its own (join, download, upload)
  // although its link and the coordinator were there, beyond what transfers
  // take when nothing goes wrong.
  absl::Duration busy;
};

// "12:04.500", who, what.
using Trace = std::function<void(Instant, const std::string& who,
                                 const std::string& what)>;

class Simulation {
 public:
  Simulation(const SimOptions& options, const Plan& plan, Trace trace);
  ~Simulation();
  SimResult Run();

 private:
  static constexpr char kScratch[] = "scratch";
  // What a supervisor waits before it starts a process again that ended by
  // itself.
  static constexpr absl::Duration kSupervisorPause = absl::Seconds(5);

  struct WorkerMachine {
    WorkerMachine(uint64_t seed, const std::string& name)
        : random(seed, absl::StrCat(name, " random")) {}

    std::unique_ptr<FaultFileSystem> fs = std::make_unique<FaultFileSystem>();
    Stream random;
    // Of the process that runs, if one does.
    FiberWorld::Group group = 0;
    uint64_t life = 0;
    bool running = false;
    bool stop = false;
    std::unique_ptr<SimulatedPort> port;
    std::unique_ptr<MetricsRegistry> metrics;
    SimTrainer* trainer = nullptr;
    // What was taken, by round and digest: a spooled update outlives its
    // process.
    std::map<std::pair<uint64_t, std::string>, StepIds> taken;
    double slow = 1;
    bool drained = false;
    bool finished = false;
    absl::Duration back_after = kSupervisorPause;  // Once it has left.
  };

  void Say(const std::string& who, const std::string& what);
  // What has passed since the last look.
  void Look();

  // faults.cc
  void Strike(const Fault& fault);
  void RotImage(const Fault& fault);
  void PauseLeader(const Fault& fault);
  // Starts another machine, and leaves the leader's process running.
  std::shared_ptr<Server> StartSecondCoordinator();
  void CutOffLeader(const Fault& fault);
  void WatchCutOffLeader(SimStore::Candidate* leader, Instant since,
                         absl::Duration delay);
  void LoseJournalObject(const Fault& fault);
  void WatchLostObject(absl::Duration waited);
  void WakeAfterTakeover(const std::shared_ptr<Server>& paused,
                         const std::shared_ptr<SimStore::Access>& access,
                         absl::Duration delay);
  void Order(const Event& event, const std::function<void()>& then);

  // operations.cc
  void Operate(const Fault& fault);
  void TakeBackup();
  void RollBackRun(const Fault& fault);
  void Restore(const Fault& fault);
  void BackUpStoreRun();
  void RollBackStoreRun(const Fault& fault);
  uint64_t VersionToRollBackTo(const Fault& fault);
  bool SucceededInStore(const char* operation, const absl::Status& status);
  // An operation may fail only for a fault of the plan.
  bool Succeeded(const char* operation, const absl::Status& status);
  std::string NextLineage();
  // Whether the worker has yet to learn of a rollback or a restore.
  bool IsOfPastLineage(int worker);
  void ReadHealth();

  // The coordinator's machine.
  bool IsServing() const;
  // Workers stay with a coordinator for as long as it keeps its port open.
  void Route();
  void NewCoordinatorMachine();
  void StartCoordinator();
  absl::StatusOr<std::shared_ptr<Coordinator>> RecoverOrTakeOver(
      const std::shared_ptr<Server>& server);
  void EndProcess(Server& server, SimStore::Candidate* candidate);
  void EndCoordinator(bool power_cut, uint64_t keep, absl::Duration down);
  void ReadFacts(std::shared_ptr<Server> server);
  void TakeFacts(const std::shared_ptr<Server>& server,
                 const EventsOutcome& events);
  void CheckJournal();
  void CheckRetainedVersions();
  uint64_t KeepEvery() const { return options_.seed % 4; }
  // Checks that the journal keeps the models of keep.every.
  absl::Status CheckCadence(const State& state) const;
  // Rebuilds every model that a local run has promised to keep.
  void CheckKeptModels();
  CoordinatorOptions MakeCoordinatorOptions(std::shared_ptr<Server> server);

  // A worker's machine.
  void StartWorker(int worker);
  void RunAgent(int worker);
  void EndWorker(int worker, bool power_cut, uint64_t keep,
                 absl::Duration down);
  void AgentEnded(int worker, const absl::Status& status);
  bool AllDone() const;

  const SimOptions options_;
  const Plan plan_;
  const Trace trace_;
  FiberWorld world_;
  Network network_;
  Layout layout_;
  RunSettings settings_;
  std::vector<float> initial_;
  std::unique_ptr<Oracle> oracle_;
  Stream random_;

  bool settling_ = false;  // The run is over, and no more faults strike.
  std::unique_ptr<SimStore> store_;  // Null for a local run.
  std::shared_ptr<FaultFileSystem> coordinator_fs_;
  std::string state_dir_ = "state";
  std::shared_ptr<Server> server_;
  std::shared_ptr<SimStore::Candidate> candidate_;  // Its way to the store.
  std::function<void()> end_paused_;  // Ends a paused or cut-off leader.
  std::shared_ptr<Server> cut_off_;   // It is set while it keeps the workers.
  std::shared_ptr<MetricsRegistry> metrics_;
  uint64_t coordinator_life_ = 0;
  int starts_ = 0;
  bool rotten_ = false;
  Instant looked_;
  absl::Duration busy_;
  std::vector<std::unique_ptr<WorkerMachine>> workers_;

  std::unique_ptr<Keys> keys_;  // Null in a run without operations.
  std::vector<std::unique_ptr<Oracle>> backups_;  // The oracle at each backup.
  // The versions that rollbacks have asked for, divided by a round's parts.
  std::set<uint64_t> rolled_into_;
  uint64_t store_rollbacks_ = 0;  // Those begun, whatever became of them.
  bool lineage_pending_ = false;  // The oracle has not seen the new one yet.
  Operations done_;
  Instant published_at_;
  uint32_t journal_crc_ = 0;
  std::set<HealthFinding::Kind> findings_;
  std::string verdict_;
};

}  // namespace diloco::sim

#endif  // TESTS_SIM_SIMULATION_H_
