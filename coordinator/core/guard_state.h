// Holds the losses that the guards compare. They are part of the run's durable
// state, and loss_watch.h keeps them up to date.
#ifndef COORDINATOR_CORE_GUARD_STATE_H_
#define COORDINATOR_CORE_GUARD_STATE_H_

#include <array>
#include <cstdint>
#include <limits>
#include <map>
#include <optional>
#include <string>

namespace diloco {

inline constexpr double kNoLoss = std::numeric_limits<double>::infinity();

struct LossSeries {
  double level = kNoLoss;
  std::array<double, 10> recent = {};  // The newest comes first; 0 is none.
  uint32_t results = 0;  // The number of entries of `recent` that count.
  // The number of results at the level since the mix of text changed.
  uint32_t good_results = 0;
  uint64_t good_version = 0;  // The loss was last at its level here.
  friend bool operator==(const LossSeries&, const LossSeries&) = default;
};

struct GuardState {
  struct Worker {
    LossSeries losses;
    uint64_t rounds_to_skip = 0;
    friend bool operator==(const Worker&, const Worker&) = default;
  };
  struct Text {
    uint64_t identity = 0;
    double first_loss = 0;
    LossSeries ever = {};  // The advice uses this series, which never restarts.
    LossSeries lately = {};
    double lowest = kNoLoss;  // guard.eval_rise compares with this.
    uint64_t lowest_version = 0;
    friend bool operator==(const Text&, const Text&) = default;
  };

  // The vocabulary's size and the expected workers, both from EpochStarted.
  uint64_t vocab = 0;
  uint32_t expected_workers = 0;
  std::map<std::string, Worker> workers;
  std::map<std::string, Text> texts;  // The key is EvalSlice::set.
  double first_loss = 0;              // The first training loss; 0 before any.
  // One worker's losses, if those of most workers have risen.
  std::optional<LossSeries> risen;
  uint64_t good_version = 0;  // The last version with good training losses.
  // The events that last restarted the comparisons, and last changed the mix.
  std::string restart, mix_change;
  // The newest version when a learning rate was last raised.
  std::optional<uint64_t> rate_raised_at;
  bool alarmed = false;    // The pause is a guard's.
  bool dismissed = false;  // The run was resumed despite the current verdict.

  friend bool operator==(const GuardState&, const GuardState&) = default;
};

}  // namespace diloco

#endif  // COORDINATOR_CORE_GUARD_STATE_H_
