#include "coordinator/runtime/mixture_findings.h"

#include <algorithm>
#include <cmath>
#include <numeric>
#include <string>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "common/base/utf8.h"
#include "common/data/mixed_order.h"
#include "coordinator/core/mixture.h"
#include "coordinator/core/round_wording.h"

namespace diloco {
namespace {

// A source is far from its share if it misses it by this fraction of the share.
constexpr double kFarOff = 0.2;
// The source must also miss its share by more sequences than rounding a few
// leases explains.
constexpr double kFewestSequences = 32;

// Says why leases cannot give this source its share.
std::string WhyShort(const State& state, const DataSource& source) {
  std::vector<std::string> lacking;
  bool held = false;
  for (const auto& [name, worker] : state.workers) {
    const bool holds =
        std::ranges::find_first_of(worker.data.files, source.files) !=
        worker.data.files.end();
    held |= holds && worker.membership == Membership::kActive;
    if (!holds && worker.rounds_folded > 0) lacking.push_back(name);
  }
  const std::string files = "the files of " + Printable(source.name);
  if (lacking.empty()) return "the workers with " + files + " came late";
  return absl::StrCat(
      "each worker trains on what it holds, and ", NameList(lacking),
      lacking.size() == 1 ? " lacks " : " lack ", files,
      held || state.finished ? "" : ", as does every worker that is here",
      ". Copy some there, or change data.mixture");
}

std::vector<HealthFinding> OfLeasedData(const Policy& policy,
                                        const State& state) {
  const std::vector<DataSource>& sources = *policy.mixture;
  const std::vector<uint64_t> leased = LeasedOfSources(policy, state.data);
  const double total = std::accumulate(leased.begin(), leased.end(), 0.0);
  std::vector<std::string> misses;
  size_t shortest = 0;
  double most_short = 0;
  for (size_t i = 0; i < sources.size(); ++i) {
    const double asked = sources[i].weight * total;
    const double short_by = asked - static_cast<double>(leased[i]);
    if (short_by > most_short) shortest = i;
    most_short = std::max(most_short, short_by);
    if (std::abs(short_by) <= std::max(kFewestSequences, kFarOff * asked))
      continue;
    misses.push_back(absl::StrFormat(
        "%s has %.3g%% instead of %.3g%%", Printable(sources[i].name),
        100 * (asked - short_by) / total, 100 * sources[i].weight));
  }
  if (misses.empty()) return {};
  return {
      {HealthFinding::kMixture, "",
       absl::StrCat("the mixture is not met: ", absl::StrJoin(misses, ", "),
                    ", because ",
                    policy.text ? "the workers have not prepared enough of " +
                                      Printable(sources[shortest].name)
                                : WhyShort(state, sources[shortest]))}};
}

}  // namespace

std::vector<HealthFinding> MixtureFindings(const Policy& policy,
                                           const State& state) {
  if (policy.mixture != nullptr) return OfLeasedData(policy, state);
  std::vector<HealthFinding> findings;
  for (const auto& [name, worker] : state.workers) {
    if (worker.stages.empty() || worker.stages.back().exact ||
        worker.membership == Membership::kEvicted)
      continue;
    const DataStage& stage = worker.stages.back();
    const auto worst = MixedOrder::WorstRounding(WeightsOf(stage), kFarOff);
    if (!worst.has_value()) continue;
    findings.push_back(
        {HealthFinding::kMixture, name,
         absl::StrFormat(
             "the mixture of worker %s is not met: %s has %.3g%% instead of "
             "%.3g%%, because an earlier release began it in thousandths. "
             "Upgrade the worker, and restart it with any other weight",
             name, Printable(stage.sources[worst->source].name),
             100 * worst->drawn, 100 * worst->asked)});
  }
  return findings;
}

}  // namespace diloco
