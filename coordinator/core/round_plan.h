// Decides how many steps each worker gets, when a round opens and while it is
// open. A worker whose speed is not measured is never left out.
#ifndef COORDINATOR_CORE_ROUND_PLAN_H_
#define COORDINATOR_CORE_ROUND_PLAN_H_

#include <optional>
#include <string>
#include <vector>

#include "coordinator/core/deadline.h"
#include "coordinator/core/leases.h"
#include "coordinator/core/pace.h"

namespace diloco {

// Describes a worker that cannot submit before `deadline`, or without one, that
// cannot keep pace with the others.
struct Straggler {
  Assignment assignment;
  Pace pace;
  std::optional<absl::Duration> deadline;

  double finish() const { return pace.Finish(assignment.steps); }
};

struct RoundPlan {
  std::vector<Assignment> assignments;  // At least one, in name order.
  std::vector<Straggler> skipped;
  Deadline deadline;
};
// Plans the fragment's next round for the eligible `workers`.
RoundPlan PlanRound(const RoundContext& round,
                    const std::vector<std::string>& workers);

// Returns whole intervals for the workers that an extension adds.
std::vector<Assignment> PlanExtension(const RoundContext& round,
                                      const std::vector<std::string>& joiners);

struct MidRoundPlan {
  enum class Cause { kContinuesInterval, kJoins };
  Cause cause;
  Assignment assignment;
  uint32_t interval;  // The steps in a whole lease of this worker.
  Pace pace;
  absl::Duration time_left;
};
// Returns what an eligible worker without a lease may train in the open round.
// The round does not wait for that work.
std::optional<MidRoundPlan> PlanMidRound(const RoundContext& round,
                                         const std::string& worker);

// Predicts the time until the open round closes.
absl::Duration TimeLeft(const RoundContext& round);

}  // namespace diloco

#endif  // COORDINATOR_CORE_ROUND_PLAN_H_
