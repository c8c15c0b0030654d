// The decisions of a recorded run, taken again by a simulation: who held which
// lease, whose updates closed each round, and after which of its steps every
// worker went over to a newer version or round. With the same run file, names
// and data its theta is that of the recorded run, also where workers were slow,
// away or killed; with other settings it tells what they would have made of the
// same events.
//
//   ASSIGN_OR_RETURN(options.decisions, Decisions::Read(fs, "state"));
//
// The coordinator's side is the RoundScript; the other side holds each worker
// up at a step until what that step was trained on is there. One thread.
#ifndef WORKER_SIMULATE_DECISIONS_H_
#define WORKER_SIMULATE_DECISIONS_H_

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "coordinator/core/round_script.h"
#include "coordinator/offline/run_archive.h"
#include "worker/runtime/agent.h"

namespace diloco::sim {

class Decisions final : public RoundScript {
 public:
  // Of a state directory or a backup. Errors as RunArchive::Read;
  // FAILED_PRECONDITION when the run was rolled back or restored, as then it
  // went on from what it had dropped.
  static absl::StatusOr<std::shared_ptr<Decisions>> Read(
      FileSystem* fs, const std::string& dir);

  const Round* Find(uint32_t fragment, uint64_t round) const override;

  // All that ever joined, by name.
  std::vector<std::string> Workers() const;
  const Digest& layout_digest() const {
    return archive_->created().layout_digest;
  }

  std::optional<uint64_t> stop_after_round() const {
    return archive_->state().stop_after_round;
  }

  // Takes notice of what the simulation has come to.
  void Take(const Fact& fact);
  // Settings to change now, so that the next round opens under them.
  std::vector<SettingsChanged> TakeChanges();
  // Whether a process of this worker is to begin now: its first, and later each
  // that began without the scratch directory of the one before it.
  bool StartIsDue(const std::string& worker) const;
  void Started(const std::string& worker) { ++processes_[worker]; }

  // As AgentOptions::direct: shows the worker versions and leases that it had
  // there.
  AgentOptions::Direction Direct(const std::string& worker, uint64_t position,
                                 const LocalState& local, RunView* view);

  // Versions published so far whose digest is the recorded one, and those of
  // which the record knows.
  struct Outcome {
    uint64_t same = 0;
    uint64_t compared = 0;
    std::string first_difference;  // In words; empty: none.
  };
  const Outcome& outcome() const { return outcome_; }
  // The version up to which the worker takes a fragment over now.
  uint64_t UpTo(const std::string& worker, uint32_t fragment) const;
  // What each worker waits for, in words.
  std::string Standing() const;
  // Grows whenever a worker or the run gets on.
  uint64_t progress() const { return progress_; }

 private:
  // An accepted update: after `steps` steps, at `end` of the worker's data.
  struct Delivery {
    uint64_t round = 0;
    uint64_t version = 0;  // That it held.
    uint32_t steps = 0;
    uint64_t end = 0;
    uint32_t steps_ahead = 0;  // The part was taken so many steps after that.
  };
  // What a worker did with a fragment, in the order of its data.
  struct Track {
    std::vector<Stretch> stretches;
    std::vector<Delivery> deliveries;
    // In the simulation: the newest round of them, and the version held.
    uint64_t delivered = 0;
    std::optional<uint64_t> held;
  };
  // What there is to do with a fragment at a position.
  struct Place {
    bool over = false;          // The worker handed nothing in any more.
    bool take = false;          // The window ends here.
    Stretch trained_on;         // By the next step.
    uint32_t window_steps = 0;  // Of the round's window; 0: it was not taken.
    uint32_t take_after = 0;    // As in LeaseView.
  };

  explicit Decisions(std::unique_ptr<RunArchive> archive);
  void AddRound(const RoundRecord& record);
  static Place PlaceAt(const Track& track, const HeldFragment& held,
                       uint64_t position);
  // The next version that was taken over after the one held, and where; null:
  // none.
  static const Stretch* NextVersion(const Track& track);
  // Shows the worker the fragment's version and lease as it had them.
  void Show(const std::string& worker, uint32_t fragment, uint64_t position,
            const Place& place, const Track& track, const HeldFragment& held,
            RunView* view) const;

  const std::unique_ptr<RunArchive> archive_;
  using Key = std::pair<uint32_t, uint64_t>;  // Fragment, round.
  std::map<Key, Round> rounds_;
  std::map<std::string, std::vector<Track>> tracks_;  // By fragment.
  std::map<std::string, std::vector<RunArchive::Start>> starts_;

  // The simulation so far.
  std::map<std::string, uint64_t> positions_;
  std::map<std::string, std::string> standing_;  // Of those that wait.
  std::map<std::string, uint64_t> delivered_;    // Ends of accepted updates.
  std::map<std::string, size_t> processes_;
  std::vector<uint64_t> versions_;
  size_t opened_ = 0;   // Rounds.
  size_t changed_ = 0;  // Of archive_->rounds(): settings before them are made.
  Outcome outcome_;
  uint64_t progress_ = 0;
};

}  // namespace diloco::sim

#endif  // WORKER_SIMULATE_DECISIONS_H_
