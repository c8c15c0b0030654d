#include "coordinator/runtime/site_findings.h"

#include <algorithm>

#include "absl/strings/str_format.h"

namespace diloco {
namespace {

// Returns the tokens of the site's newest update, as a share of the largest
// among the sites' newest updates.
double RelativeSize(const State& state, const std::string& site) {
  uint64_t own = 0, largest = 1;
  for (const auto& [name, update] : state.fragments[0].last_committed) {
    if (name == site) own = update.value.tokens;
    largest = std::max(largest, update.value.tokens);
  }
  return static_cast<double>(own) / static_cast<double>(largest);
}

std::string Remedy(const Policy& policy, const State& state,
                   const std::string& site) {
  constexpr double kOutweighedBelow = 2.0 / 3;
  const double size = RelativeSize(state, site);
  if (size >= kOutweighedBelow ||
      (!policy.steps_by_speed && policy.weighting == Weighting::kUniform)) {
    return "If the site repeats its data, give it more. Otherwise its data "
           "conflicts with the others', so fine-tune the final model on it";
  }
  return absl::StrFormat(
      "Its updates have only %.0f%% of the tokens of the largest site's. To "
      "make the sites count equally, run dilococtl set %s",
      100 * size,
      policy.steps_by_speed ? "sync.steps equal" : "sync.weight uniform");
}

}  // namespace

std::vector<HealthFinding> WorseningSites(const Policy& policy,
                                          const State& state) {
  std::vector<HealthFinding> findings;
  for (const auto& [name, site] : state.workers) {
    // All sites leave at the end, when the finding still matters.
    const bool present =
        site.membership == Membership::kActive ||
        (state.finished && site.membership != Membership::kEvicted);
    if (!present || !site.validation.has_value() || !IsWorsening(state, name))
      continue;
    const SiteCurve& curve = *site.validation;
    findings.push_back(
        {HealthFinding::kWorseningSite, name,
         absl::StrFormat("the model is getting worse on the data of %s, while "
                         "it improves elsewhere: the site's validation loss "
                         "has risen from %.4f at version %d to %.4f. %s",
                         name, curve.lowest, curve.lowest_version,
                         curve.losses.newest, Remedy(policy, state, name))});
  }
  return findings;
}

}  // namespace diloco
