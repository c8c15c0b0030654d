// Checks from the journal's records that a pipelined sync is one round:
//
//   every part has the members of the first, but for those named incomplete
//   every model that is evaluated, kept, exported by default or final has all
//     parts of its round, unless a pin or rollback asked for it by number
#ifndef TESTS_SIM_ROUND_PARTS_H_
#define TESTS_SIM_ROUND_PARTS_H_

#include <cstdint>
#include <set>
#include <string>

#include "coordinator/core/state.h"

namespace diloco::sim {

class RoundParts {
 public:
  // Returns what `fact` breaks, or "". `state` already includes the fact.
  std::string Add(const Fact& fact, const State& state);

 private:
  std::set<std::string> members_;  // The newest first part's members.
  uint32_t unpublished_ = 0;  // The parts that its round has yet to publish.
  std::set<uint64_t> whole_ = {0};
};

}  // namespace diloco::sim

#endif  // TESTS_SIM_ROUND_PARTS_H_
