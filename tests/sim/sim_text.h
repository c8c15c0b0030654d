// The text of a simulated run. Workers read it with the shipped feeder, from
// sources that are at times slow, unavailable or damaged.
#ifndef TESTS_SIM_SIM_TEXT_H_
#define TESTS_SIM_SIM_TEXT_H_

#include <string>
#include <vector>

#include "common/base/fiber_world.h"
#include "common/corpus/recipe.h"
#include "common/protocol/text_range.h"
#include "coordinator/core/policy.h"
#include "coordinator/core/state.h"

namespace diloco::sim {

class SimText {
 public:
  // Draws the text, and sets the policy's files and mixture. The sources'
  // faults begin within `span`.
  SimText(uint64_t seed, bool mixed, absl::Duration span, Policy& policy);

  absl::StatusOr<std::string> Read(FiberWorld& world, int worker,
                                   const TextRange& range) const;

 private:
  struct Trouble {
    uint32_t source = 0;
    int worker = -1;  // -1 stands for all.
    Instant from, until;
    absl::Duration delay;
    absl::Status status;
  };

  TextRecipe recipe_;
  std::vector<std::vector<std::string>> contents_;  // Each source's files.
  std::vector<Trouble> troubles_;
};

// Names a text whose share is more than 2 points from its weight, or returns
// "".
std::string MissedShare(const Policy& policy, const State& state);

}  // namespace diloco::sim

#endif  // TESTS_SIM_SIM_TEXT_H_
