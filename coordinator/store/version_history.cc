#include "coordinator/store/version_history.h"

#include <bit>
#include <iterator>

#include "absl/strings/str_cat.h"

namespace diloco {

void VersionHistory::Learn(const Fact& fact, const State& state) {
  const uint64_t newest = ThetaVersion(state);
  if (const auto* changed = std::get_if<SettingsChanged>(&fact)) {
    settings.push_back(*changed);
  } else if (const auto* created = std::get_if<RunCreated>(&fact)) {
    trunk = created->trunk;
  } else if (const auto* fork = std::get_if<RunContinued>(&fact)) {
    first_tokens = state.folded_tokens;
    // Releases up to 0.4.0 name the trunk only here.
    trunk = absl::StrCat("version ", fork->version, " of run ", fork->run);
  } else if (const auto* opened = std::get_if<RoundOpened>(&fact)) {
    under_way[opened->fragment] = {.fragment = opened->fragment,
                                   .settings = settings.size()};
  } else if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    Made& step = under_way[closed->fragment];
    step.loss = closed->loss;
    for (const RoundMember& member : closed->members)
      step.members.emplace_back(
          workers.emplace(member.worker, workers.size()).first->second,
          Made::Share{1, member.tokens});
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    Made& step = made[newest] = std::move(under_way[published->fragment]);
    step.version = published->version;
    step.mid_sync = newest != state.newest.version;
    if (state.parts > 1 && !step.mid_sync) step.round = state.newest.round;
    step.folded_tokens = published->folded_tokens;
    for (const auto& [source, tokens] : state.data.sources) {
      const uint32_t number =
          sources.emplace(source, sources.size()).first->second;
      step.source_tokens.resize(sources.size());
      step.source_tokens[number] = tokens;
    }
  } else if (std::holds_alternative<LineageStarted>(fact)) {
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
}

void VersionHistory::Condense(const std::set<uint64_t>& versions,
                              uint64_t stretches) {
  if (made.empty()) return;
  // A power of two makes later stretches begin where earlier ones did.
  const uint64_t newest = made.rbegin()->first;
  const uint64_t stretch = std::bit_ceil(newest / stretches + 1);
  std::set<uint64_t> drawn, evaluated;
  std::map<uint32_t, Made::Share> shares;
  uint64_t changes = 0;
  for (auto it = made.begin(); it != made.end();) {
    auto& [version, step] = *it;
    for (const auto& [worker, share] : step.members) {
      shares[worker].updates += share.updates;
      shares[worker].tokens += share.tokens;
    }
    changes = std::max(changes, step.settings);
    bool stays = !step.mid_sync && drawn.insert(version / stretch).second;
    if (evaluations.contains(version))
      stays |= evaluated.insert(version / stretch).second;
    if (!stays && version != newest && !versions.contains(version)) {
      it = made.erase(it);
      continue;
    }
    step.members.assign(shares.begin(), shares.end());
    step.settings = changes;
    shares.clear();
    ++it;
  }
  // An export reports the newest evaluation up to its version.
  for (auto it = evaluations.upper_bound(0); it != evaluations.end();) {
    const auto next = std::next(it);
    const auto user = made.lower_bound(it->first);
    if (next != evaluations.end() && user != made.end() &&
        next->first <= user->first)
      evaluations.erase(it);
    it = next;
  }
}

}  // namespace diloco
