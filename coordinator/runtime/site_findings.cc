#include "coordinator/runtime/site_findings.h"

#include <algorithm>

#include "absl/strings/str_format.h"

namespace diloco {
namespace {

// Returns the site's tokens as a share of the largest site's, in their newest
// updates or in the whole run, whichever is higher.
double RelativeSize(const State& state, const std::string& site) {
  double newest = 0, largest_newest = 1, largest = 1;
  for (const auto& [name, update] : state.fragments[0].last_committed) {
    const auto tokens = static_cast<double>(update.value.tokens);
    if (name == site) newest = tokens;
    largest_newest = std::max(largest_newest, tokens);
  }
  for (const auto& [name, worker] : state.workers)
    largest = std::max(largest, static_cast<double>(worker.tokens_folded));
  return std::max(
      newest / largest_newest,
      static_cast<double>(state.workers.at(site).tokens_folded) / largest);
}

std::string Remedy(const Policy& policy, const State& state,
                   const std::string& site) {
  constexpr double kOutweighedBelow = 2.0 / 3;
  const double size = RelativeSize(state, site);
  if (size >= kOutweighedBelow ||
      (!policy.steps_by_speed && policy.weighting == Weighting::kUniform)) {
    return "Such a rise may pass. If it lasts and the site repeats its data, "
           "give the site more. Otherwise its data conflicts with the others', "
           "so fine-tune the final model on it";
  }
  return absl::StrFormat(
      "It trains at most %.0f%% of the tokens of the largest site. To "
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
         absl::StrFormat(
             "the model is getting worse on the data of %s in "
             "particular: the site's validation loss has risen from "
             "%.4f at version %d to %.4f. %s",
             name, curve.lowest, curve.lowest_version, curve.losses.newest,
             Remedy(policy, state, name))});
  }
  return findings;
}

}  // namespace diloco
