// Decisions about rounds that a run has taken before, to be taken again: who
// holds which lease, and whose updates close a round. Only simulations have one
// (worker/simulate); a policy without it decides by itself.
#ifndef COORDINATOR_CORE_ROUND_SCRIPT_H_
#define COORDINATOR_CORE_ROUND_SCRIPT_H_

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "coordinator/core/facts.h"

namespace diloco {

class RoundScript {
 public:
  virtual ~RoundScript() = default;

  struct Round {
    RoundOpened opened;
    // Leases that were added in mid-round, there from the beginning now.
    std::vector<LeaseAdded> added;
    std::set<std::string> delivered;  // It closes once these have.
    // Of them, those in its fold, with the tokens that counted.
    std::map<std::string, uint64_t> members;
    double share = 1;  // As in StepSpec.
    std::vector<IncompleteMember> incomplete = {};
  };
  // Null: the rounds from there on were not recorded, and are decided as ever.
  virtual const Round* Find(uint32_t fragment, uint64_t round) const = 0;
};

}  // namespace diloco

#endif  // COORDINATOR_CORE_ROUND_SCRIPT_H_
