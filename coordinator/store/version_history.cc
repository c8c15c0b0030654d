#include "coordinator/store/version_history.h"

namespace diloco {

void VersionHistory::Learn(const Fact& fact, const State& state) {
  const uint64_t newest = ThetaVersion(state);
  if (const auto* changed = std::get_if<SettingsChanged>(&fact)) {
    settings.push_back(*changed);
  } else if (std::holds_alternative<RunContinued>(fact)) {
    first_tokens = state.folded_tokens;
  } else if (const auto* opened = std::get_if<RoundOpened>(&fact)) {
    under_way[opened->fragment] = {.fragment = opened->fragment,
                                   .settings = settings.size()};
  } else if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    Made& step = under_way[closed->fragment];
    step.loss = closed->loss;
    for (const RoundMember& member : closed->members)
      step.members.emplace_back(
          workers.emplace(member.worker, workers.size()).first->second,
          member.tokens);
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    Made& step = made[newest] = std::move(under_way[published->fragment]);
    step.version = published->version;
    step.folded_tokens = published->folded_tokens;
  } else if (std::holds_alternative<LineageStarted>(fact)) {
    versions_at.erase(versions_at.upper_bound(newest), versions_at.end());
    // Without an evaluation, the newest copy may have other values now.
    evaluations.erase(
        evaluations.lower_bound(newest + state.last_eval.has_value()),
        evaluations.end());
    std::erase_if(made, [&state](const auto& entry) {
      return entry.second.version >
             state.fragments[entry.second.fragment].version;
    });
  }
  if (const auto& eval = state.last_eval;
      eval.has_value() && eval->version <= newest)
    evaluations[eval->version] = {eval->loss, eval->tokens, eval->sets};
  std::vector<uint64_t>& versions = versions_at[newest];
  versions.clear();
  for (const FragmentState& fragment : state.fragments)
    versions.push_back(fragment.version);
}

std::vector<uint64_t> VersionHistory::VersionsAt(uint64_t theta_version) const {
  const auto found = versions_at.find(theta_version);
  if (found != versions_at.end()) return found->second;
  std::vector<uint64_t> unknown(
      versions_at.empty() ? 0 : versions_at.begin()->second.size(),
      theta_version);
  return unknown;
}

}  // namespace diloco
