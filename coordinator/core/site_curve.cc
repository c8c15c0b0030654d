#include "coordinator/core/site_curve.h"

#include <algorithm>
#include <cmath>

#include "coordinator/core/state.h"

namespace diloco {
namespace {

constexpr double kNoiseShare = 0.02;
constexpr double kJitters = 2;
constexpr double kBeyondLuckShare = 0.25;
constexpr uint32_t kHighResults = 4;
// Another site's loss may be this share of the rise above its own best.
constexpr double kShareOfRise = 0.25;

bool IsAbove(double loss, double lower, double by_share) {
  return loss > lower + by_share * std::abs(lower);
}

}  // namespace

void AddSiteLoss(std::optional<SiteCurve>& curve, uint64_t version,
                 double loss) {
  if (!std::isfinite(loss)) loss = kNoLoss;
  if (!curve.has_value()) curve = {.losses = {loss, version, loss, version}};
  SiteLosses& losses = curve->losses;
  losses.newest = loss;
  losses.newest_version = version;
  if (loss < losses.best) {
    losses.best = loss;
    losses.best_version = version;
  }
  if (curve->lowest == kNoLoss) curve->recent.fill(loss);
  std::shift_right(curve->recent.begin(), curve->recent.end(), 1);
  curve->recent[0] = loss;
  const double bend = std::abs(loss - 2 * curve->recent[1] + curve->recent[2]);
  if (std::isfinite(bend)) curve->jitter += (bend - curve->jitter) / 4;
  curve->level = std::min(curve->level, std::ranges::max(curve->recent));
  if (loss < curve->lowest) {
    curve->lowest = curve->highest = loss;
    curve->lowest_version = version;
  }
  curve->highest = std::max(curve->highest, loss);
  const bool above_level = IsAbove(loss, curve->level, kNoiseShare) &&
                           loss > curve->level + kJitters * curve->jitter;
  const bool is_high =
      (above_level || IsAbove(loss, curve->lowest, kBeyondLuckShare)) &&
      2 * loss >= curve->lowest + curve->highest;
  curve->high_results = is_high ? curve->high_results + 1 : 0;
}

bool IsWorsening(const State& state, const std::string& site) {
  const std::optional<SiteCurve>& own = state.workers.at(site).validation;
  if (!own.has_value() || own->high_results < kHighResults ||
      own->losses.newest == kNoLoss)
    return false;
  const uint64_t since = own->lowest_version;
  const double rise = own->losses.newest - own->lowest;
  const std::optional<KeptModels::Best>& best = state.kept.best;
  if (best.has_value() && state.last_eval.has_value() &&
      best->version > since &&
      !IsAbove(state.last_eval->loss, best->loss, kNoiseShare))
    return true;
  return std::ranges::any_of(state.workers, [&](const auto& entry) {
    const std::optional<SiteCurve>& other = entry.second.validation;
    if (!other.has_value()) return false;
    // Sites that all overfit begin to rise one after the other.
    const SiteLosses& losses = other->losses;
    return losses.best < losses.first && losses.best_version > since &&
           losses.newest - losses.best < kShareOfRise * rise;
  });
}

}  // namespace diloco
