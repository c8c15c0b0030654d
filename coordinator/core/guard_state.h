// Holds the losses that the guards compare. It is part of the run's durable
// state, and loss_watch.h keeps it up to date.
#ifndef COORDINATOR_CORE_GUARD_STATE_H_
#define COORDINATOR_CORE_GUARD_STATE_H_

#include <array>
#include <cstdint>
#include <limits>
#include <map>
#include <string>

namespace diloco {

struct GuardState {
  static constexpr double kNoLoss = std::numeric_limits<double>::infinity();
  // The model needs about this many rounds to adapt to another mix of text.
  static constexpr uint32_t kRoundsToSettle = 5;

  // A streak counts the results in a row whose loss was too high.
  struct Streak {
    uint32_t length = 0;
    double loss = 0;    // This is the latest of them,
    double lowest = 0;  // and this is what it was compared with.
    friend bool operator==(const Streak&, const Streak&) = default;
  };
  // Each worker is compared with its own past, since their texts may differ.
  struct Worker {
    double share = 0;    // It had this share of the last round's weight.
    uint32_t steps = 0;  // Its last update had so many.
    double lowest = kNoLoss;
    double lowest_since_return = kNoLoss;
    uint64_t rounds = 0;  // `lowest` covers so many.
    // So many further updates may still come from its previous data.
    uint32_t stale = 0;
    friend bool operator==(const Worker&, const Worker&) = default;
  };
  struct Result {
    double loss = -kNoLoss;
    uint64_t version = 0;
    friend bool operator==(const Result&, const Result&) = default;
  };
  // This follows the loss on one validation text.
  struct Text {
    uint64_t identity = 0;
    double loss = kNoLoss;
    double lowest = kNoLoss;
    uint64_t lowest_version = 0;
    uint64_t good_version = 0;  // It is the last one whose loss was near that.
    // The loss has stopped rising since the mix of training text changed.
    bool settled = true;
    Streak high = {};
    // The model swings between the texts after such a change, so a low then
    // counts only if it has held for all `recent` results.
    bool swings = false;
    std::array<Result, 4> recent = {};
    friend bool operator==(const Text&, const Text&) = default;
  };

  uint64_t vocab = 0;  // These two come from EpochStarted.
  uint32_t expected_workers = 0;
  std::map<std::string, Worker> workers;
  std::map<std::string, Text> texts;  // The key is EvalSlice::set.
  // The workers' losses are `high` if they alone show divergence, and `risen`
  // if they would confirm a validation loss.
  Streak high, risen;
  double lowest = kNoLoss;    // It is the lowest training loss on any text.
  uint64_t good_version = 0;  // They last trained normally from this version.
  uint32_t steady_rounds = kRoundsToSettle;  // They had the same, whole mix.
  bool text_missing = false;
  bool alarmed = false;    // The pause is a guard's.
  bool dismissed = false;  // The run was resumed during the current streaks.

  friend bool operator==(const GuardState&, const GuardState&) = default;
};

}  // namespace diloco

#endif  // COORDINATOR_CORE_GUARD_STATE_H_
