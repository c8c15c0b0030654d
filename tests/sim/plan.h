// What goes wrong in a simulated run, and when: drawn from the seed before the
// run starts, so that a run with fewer faults is otherwise the same run.
#ifndef TESTS_SIM_PLAN_H_
#define TESTS_SIM_PLAN_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "coordinator/config/presets.h"
#include "coordinator/core/machine.h"
#include "tests/sim/sim_text.h"
#include "worker/simulate/wire.h"

namespace diloco::sim {

// A defect to plant, to see that the simulation finds it. `kNone`: the product.
enum class Plant {
  kNone,
  kCountTwice,      // A worker sends what was folded once more.
  kSkipFsync,       // The coordinator's fsyncs do nothing.
  kWrongWeight,     // Updates are weighted by another rule than the run's.
  kForgetMomentum,  // A restarted coordinator goes on without momentum.
};
// From "count-twice", "skip-fsync", "wrong-weight", "forget-momentum".
std::optional<Plant> ParsePlant(const std::string& name);

inline constexpr int kMostWorkers = 64;

struct SimOptions {
  uint64_t seed = 1;
  int workers = 3;
  uint32_t fragments = 1;
  uint64_t rounds = 20;
  double faults_per_hour = 60;
  // Backups, rollbacks, restores, enrolments and revocations. With any, workers
  // need certificates.
  uint32_t operations = 0;
  bool store = false;  // The run is in an object store.
  Plant plant = Plant::kNone;
  // What its preset says of rounds, fragments, merging and outer step, in place
  // of what is drawn; its interval would make runs long. Null: everything is
  // drawn.
  const PresetRow* preset = nullptr;
  // The run has the `sync` settings of first_run.h, apart from the interval and
  // from flattening, which needs LibTorch.
  bool first_run = false;
  // The run mixes texts, and must end within 2 points of each weight.
  bool mixture = false;
  // Of the plan's faults, by number; absent: all.
  std::optional<std::vector<size_t>> only;
};

const char* MessageName(Message message);

enum class FaultKind {
  kCoordinatorCrash,  // Down for `lasts`; at the `n`-th change of a file.
  kRottenImage,       // Likewise; a bit of its newest image is flipped by then.
  kWorkerCrash,       // Likewise; back with the same scratch directory.
  kWorkerLosesScratch,
  kWorkerLeaves,  // As told by SIGTERM; back after `lasts`.
  kCut,           // Nothing passes between worker and coordinator.
  kSlow,          // Steps take `factor` times as long.
  kDiskFull,
  kFailedSync,   // The `n`-th one from now.
  kFailedWrite,  // The `n`-th one from now keeps `keep` bytes.
  kLostRequest,  // The next call of that kind on that link, and so on.
  kLostReply,
  kLateRequest,  // Held for `lasts`: later calls overtake it.
  kRepeated,     // Delivered once more after `lasts`.
  kCorrupted,    // The next chunk, on the way.
  kPause,        // By the operator, who resumes after `lasts`.
  kDrain,        // Of a worker, by the operator; it is back after `lasts`.
  // The operations. A worker that loses its scratch directory enrols again.
  kBackup,
  kRollback,  // By up to 5 versions; the coordinator is down for `lasts`.
  kRestore,   // Of any backup so far; likewise.
  kRevoke,    // The worker, or its whole pool, is then invited again.
  // Only with a store.
  kLeaderLost,    // For good; another machine takes over.
  kLeaderPaused,  // It wakes `lasts` after another machine has taken over.
  kLeaderCutOff,  // From the store alone, until `lasts` after a takeover.
  kLostJournal,   // The store loses an object that the leader has cached.
  kStoreDown,
  kStoreThrottles,  // Many requests get a 503.
  kLostStoreReply,  // To the next write of some kind, mostly of the journal.
  kDamagedSlice,    // The next one of an update.
  kSlowAggregator,
  kLostSlice,     // The next one of a version vanishes or rots once written.
  kLostManifest,  // Any one of a version.
  kBucketFull,
};

struct Fault {
  FaultKind kind = FaultKind::kCut;
  Instant at;
  int worker = -1;  // -1: the coordinator.
  absl::Duration lasts;
  int n = 0;
  uint64_t keep = 0;
  bool power_cut = false;  // What was not synced is lost, but for `keep` bytes.
  double factor = 1;
  Message message = Message::kBeat;
};
// "12:04.500 worker-1 crashes, power cut, ..."
std::string Describe(const Fault& fault);

inline constexpr uint32_t kSeqLen = 4;
// Of the shard on which theta is evaluated.
inline constexpr uint64_t kEvalWindows = 6;

struct Plan {
  Policy policy;
  uint32_t overlap = 0;
  MergeMode merge = MergeMode::kExact;
  float mix = 0;
  Codec down = Codec::kFp32;
  bool error_feedback = false;
  absl::Duration step;         // Of a worker at factor 1.
  std::vector<double> factor;  // By worker: how much slower its steps are.
  std::vector<Instant> start;  // By worker: when its process first starts.
  std::vector<double> link;    // By worker: how much longer its chunks travel.
  // The only faults are stops and drains, which get all the time that they
  // need.
  bool orderly = false;
  // By worker: of the policy's training files those that it holds.
  std::vector<std::vector<Digest>> files;
  std::shared_ptr<const SimText> text;  // Null without data.text.
  absl::Duration checkpoint_every;
  absl::Duration nominal;     // What the run takes when nothing goes wrong.
  std::vector<Fault> faults;  // In the order of time.
};
// `options.only` is not applied here.
Plan DrawPlan(const SimOptions& options);

std::string WorkerName(int worker);
// Virtual time as minutes, seconds and milliseconds.
std::string Stamp(Instant at);

}  // namespace diloco::sim

#endif  // TESTS_SIM_PLAN_H_
