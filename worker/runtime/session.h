// Holds what the parts of an agent share: the run that it has joined, the
// model, and the session machine's state. It belongs to the training thread.
#ifndef WORKER_RUNTIME_SESSION_H_
#define WORKER_RUNTIME_SESSION_H_

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "worker/core/round_machine.h"
#include "worker/runtime/agent_options.h"
#include "worker/runtime/link.h"
#include "worker/runtime/worker_metrics.h"

namespace diloco {

struct AgentSession {
  explicit AgentSession(AgentOptions given)
      : options(std::move(given)), metrics(options.metrics) {}

  // Sets the state and the progress that the next heartbeats report.
  void Report(const std::string& state);
  SyncRules Rules() const {
    const RunSettings& settings = joined.settings;
    return {settings.late, settings.overlap, settings.merge == MergeMode::kSlip,
            settings.whole_rounds, settings.mix};
  }
  // Returns whether the worker holds a version of every fragment.
  bool HoldsAll() const;
  // Returns the fragment whose next update is due soonest.
  uint32_t FragmentAtWork() const;
  // Returns whether the fragments are due together, and so are transferred one
  // after another.
  bool Pipelined() const {
    return !joined.settings.stagger && layout.fragments.size() > 1;
  }
  // Returns whether the log reports on this fragment. In a whole round the last
  // one stands for all.
  bool Reports(uint32_t fragment) const {
    return !joined.settings.whole_rounds ||
           fragment + 1 == layout.fragments.size();
  }
  // Returns the duration of a phase of the latest sync, given its time for one
  // fragment. `parts` remembers the others of a whole round.
  double PhaseSeconds(std::map<uint32_t, double>& parts, uint32_t fragment,
                      absl::Duration taken) const;
  // Counts the time of an upload or download job. Pipelined ones run side
  // by side, so the agent counts the time that it waits for them instead.
  void CountJob(absl::Duration taken) {
    if (!Pipelined()) progress.transfer_seconds += absl::ToDoubleSeconds(taken);
  }
  // Counts steps whose progress in one fragment is lost.
  void CountDiscarded(double steps) {
    progress.discarded_seconds += steps * progress.step_seconds /
                                  static_cast<double>(local.fragments.size());
  }
  // Returns the threads for background jobs, or null if jobs run on the
  // training thread.
  Threads* JobThreads() const {
    return joined.settings.overlap > 0 || Pipelined() ||
                   local.fragments[0].window.overlap > 0
               ? options.threads
               : nullptr;
  }

  const AgentOptions options;
  WorkerMetrics metrics;
  JoinReply joined;
  Layout layout;
  std::unique_ptr<Trainer> trainer;
  std::unique_ptr<Link> link;
  RoundMachine machine;
  const LocalState& local = machine.state();
  // The digest of each fragment's anchor, its copy of the global model.
  std::vector<std::optional<Digest>> digests;
  ProgressReport progress;
  struct Sync {  // The newest sync that this process has begun.
    uint64_t round = 0;
    Instant began = {};
    Instant last_arrival = {};
    size_t arrivals = 0;
    Instant last_upload = {};  // When the latest upload ended.
    absl::Duration idle = {};  // How long the uplink waited for a part's turn.
  } sync;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_SESSION_H_
