// A run for the tests of rounds with parts. With one part it is a plain run
// that receives the same updates in one piece.
#ifndef TESTS_UNIT_CORE_PARTS_RUN_H_
#define TESTS_UNIT_CORE_PARTS_RUN_H_

#include <cmath>
#include <string>
#include <vector>

#include "coordinator/core/parts.h"
#include "tests/unit/core/core_run.h"

namespace diloco {

struct PartsRun : CoreRun {
  using CoreRun::Record;
  using Update = std::vector<OfferedPart>;
  static constexpr uint32_t kParts = 4;

  explicit PartsRun(const Names& workers, uint32_t parts = kParts)
      : CoreRun(parts, parts > 1) {
    policy.wait_for = workers.size();
    policy.screen_norm = 20;
    policy.screen_replay = true;
    policy.deadline = absl::Seconds(20);
    for (const std::string& name : workers) Join(name);
  }

  // Returns an update for the open round, whose parts have this norm.
  Update Trained(const std::string& name, double norm = 1) const {
    Update update;
    for (uint32_t f = 0; f < kParts; ++f)
      update.push_back({Sha256(absl::StrCat(name, round(), " ", f)), norm});
    return update;
  }
  void Announce(const std::string& name, const Update& update) {
    Do(BeatEvent{.worker = name, .offer = Offer{round(), update}});
  }
  Decision Send(const std::string& name, const Update& update, uint32_t part) {
    UpdateVerifiedEvent event = Verified(name, Value(name, 0, part), part);
    event.value.digest = update[part].digest;
    event.norm = update[part].norm;
    event.upload_seconds = seconds_a_part;
    return Do(event);
  }
  // Offers a healthy update, and sends its first `count` parts.
  void Begin(const std::string& name, uint32_t count) {
    Announce(name, Trained(name));
    for (uint32_t f = 0; f < count; ++f) Send(name, Trained(name), f);
  }
  void SendAll(const std::string& name, Update update) {
    if (state.parts == 1) {
      double norm = 0;
      for (const OfferedPart& part : update) norm = std::hypot(norm, part.norm);
      update = {{JointDigest(update), norm}};
    }
    const uint64_t number = round();
    for (uint32_t f = 0; f < state.parts && round() == number; ++f)
      Send(name, update, f);
  }
  void FoldAll() {
    for (uint32_t f = 0; f < state.parts; ++f) {
      if (state.fragments[f].folding.has_value()) Fold(f);
    }
  }
  // All of `workers` submit a whole update, and the round is published.
  void Train(const Names& workers, double norm = 1) {
    for (const std::string& name : workers) SendAll(name, Trained(name, norm));
    FoldAll();
  }

  double seconds_a_part = 0;
};

}  // namespace diloco

#endif  // TESTS_UNIT_CORE_PARTS_RUN_H_
