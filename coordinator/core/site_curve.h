// Follows the global model's loss on one site's own validation data.
#ifndef COORDINATOR_CORE_SITE_CURVE_H_
#define COORDINATOR_CORE_SITE_CURVE_H_

#include <array>
#include <cstdint>
#include <optional>
#include <string>

#include "common/protocol/own_evaluation.h"
#include "coordinator/core/guard_state.h"

namespace diloco {

struct State;

struct SiteCurve {
  SiteLosses losses;
  // A rise is measured from the best loss, or from the lowest since a Python
  // loop restarted, because the loop may then have other validation data.
  double lowest = kNoLoss;
  uint64_t lowest_version = 0;
  // The level is the first loss, or the lowest that three results in a row have
  // not exceeded, so that one lucky result cannot set it.
  double level = kNoLoss;
  std::array<double, 3> recent = {};
  // The recent mean of the curve's second difference, which a trend leaves low.
  double jitter = 0;
  double highest = 0;         // The highest loss since the lowest.
  uint32_t high_results = 0;  // The number of high results in a row.

  friend bool operator==(const SiteCurve&, const SiteCurve&) = default;
};

// `version` must be later than that of the curve's newest loss.
void AddSiteLoss(std::optional<SiteCurve>& curve, uint64_t version,
                 double loss);

// Returns whether the site's loss has risen and stays high, while the run's
// validation loss or that of another site has continued to fall.
bool IsWorsening(const State& state, const std::string& site);

}  // namespace diloco

#endif  // COORDINATOR_CORE_SITE_CURVE_H_
