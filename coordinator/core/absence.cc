#include "coordinator/core/absence.h"

#include <algorithm>
#include <set>
#include <unordered_map>
#include <unordered_set>

#include "absl/strings/str_cat.h"
#include "coordinator/core/data_balance.h"

namespace diloco {
namespace {

// A straggler that misses fewer rounds still contributes its text.
constexpr uint64_t kRoundsOfAnAbsence = 3;
// The model needs about this many rounds to adapt to another mix of text.
constexpr uint64_t kRoundsToAdapt = 5;

// Returns the numbers of its leased files, or the ids of its own sources.
std::vector<uint64_t> TextsOf(const State& state, const WorkerState& worker) {
  if (DrawsRunText(state, worker)) return {0};
  std::vector<uint64_t> texts(worker.data.files.begin(),
                              worker.data.files.end());
  if (worker.stages.empty()) return texts;
  for (const StageSource& source : worker.stages.back().sources)
    texts.push_back(source.id);
  return texts;
}

// Returns the workers with text that the last round lacked, and the rounds
// since anyone trained on it.
std::map<std::string, uint64_t> RoundsSinceTrained(const State& state) {
  std::map<std::string, uint64_t> by_site;
  for (const auto& [name, worker] : state.workers) {
    if (worker.rounds_folded > 0 && worker.rounds_missed > 0)
      by_site[name] = worker.rounds_missed;
  }
  if (by_site.empty()) return by_site;
  const std::optional<RoundClosed>& folding = state.fragments[0].folding;
  std::unordered_map<uint64_t, uint64_t> by_text;
  for (const auto& [name, worker] : state.workers) {
    if (worker.rounds_folded == 0 &&
        (!folding.has_value() ||
         std::ranges::count(folding->members, name, &RoundMember::worker) == 0))
      continue;
    for (const uint64_t text : TextsOf(state, worker)) {
      uint64_t& least = by_text.try_emplace(text, UINT64_MAX).first->second;
      least = std::min(least, worker.rounds_missed);
    }
  }
  for (auto& [name, rounds] : by_site) {
    const std::vector<uint64_t> texts = TextsOf(state, state.workers.at(name));
    if (!texts.empty()) rounds = 0;
    for (const uint64_t text : texts)
      rounds = std::max(rounds, by_text.at(text));
  }
  std::erase_if(by_site, [](const auto& site) { return site.second == 0; });
  return by_site;
}

const ModelVersion* LastWithAllSites(const State& state) {
  for (const auto& [version, kept] : state.kept.lasting) {
    if ((kept.reasons & kKeptWithAllSites) != 0) return &kept.model;
  }
  return nullptr;
}

std::string NameWorkers(const std::vector<std::string>& names) {
  return absl::StrCat(
      "worker ", names.front(),
      names.size() > 1 ? absl::StrCat(" and ", names.size() - 1, " more") : "");
}

}  // namespace

void CountMissedRound(State& state, const RoundClosed& closed) {
  if (closed.members.empty() || closed.fragment != 0) return;
  for (auto& [name, worker] : state.workers) ++worker.rounds_missed;
  for (const RoundMember& member : closed.members)
    state.workers.at(member.worker).rounds_missed = 0;
}

bool TakesPart(const WorkerState& worker) {
  return worker.membership == Membership::kActive &&
         worker.rounds_missed < kRoundsOfAnAbsence;
}

bool IsArriving(const WorkerState& worker) {
  return worker.rounds_folded == 0 || worker.rounds_missed >= kRoundsToAdapt;
}

std::vector<std::string> AbsentSites(const State& state) {
  std::vector<std::string> absent;
  for (const auto& [name, worker] : state.workers) {
    if (worker.rounds_folded > 0 && !TakesPart(worker) &&
        worker.membership != Membership::kEvicted)
      absent.push_back(name);
  }
  if (absent.empty()) return absent;
  std::unordered_set<uint64_t> present;
  for (const auto& [name, worker] : state.workers) {
    if (!TakesPart(worker)) continue;
    for (const uint64_t text : TextsOf(state, worker)) present.insert(text);
  }
  std::erase_if(absent, [&](const std::string& name) {
    const std::vector<uint64_t> texts = TextsOf(state, state.workers.at(name));
    return !texts.empty() && std::ranges::all_of(texts, [&](uint64_t text) {
      return present.contains(text);
    });
  });
  return absent;
}

std::map<std::string, uint64_t> RoundsWithoutText(const State& state) {
  const std::vector<std::string> absent = AbsentSites(state);
  if (absent.empty()) return {};
  std::map<std::string, uint64_t> all = RoundsSinceTrained(state), by_site;
  for (const std::string& name : absent) by_site[name] = all[name];
  return by_site;
}

std::vector<KeepChanged> KeepWithAllSites(const State& state) {
  uint64_t longest = 0;
  for (const auto& [name, rounds] : RoundsSinceTrained(state))
    longest = std::max(longest, rounds);
  // The newest model no longer has all sites, so it can replace no other.
  if (longest > kRoundsOfAnAbsence) return {};
  std::vector<KeepChanged> changes;
  if (const ModelVersion* kept = LastWithAllSites(state)) {
    // Some site has missed every round since that model.
    if (kept->fragments[0] + longest > state.fragments[0].version) return {};
    changes.push_back(
        {*kept, 0, kKeptWithAllSites, "is no longer the last with all sites"});
  }
  if (longest > 0) {
    changes.push_back({state.newest, kKeptWithAllSites, 0,
                       "is kept as the last with all sites"});
  }
  return changes;
}

std::string FadingWarning(const State& state, uint64_t version) {
  const ModelVersion* const kept = LastWithAllSites(state);
  if (version < (kept != nullptr ? kept->version + 1 : state.newest.version))
    return "";
  std::vector<std::string> lost;
  for (const auto& [name, rounds] : RoundsSinceTrained(state)) {
    const WorkerState& worker = state.workers.at(name);
    // A straggler may miss the last round, and then leaves like the others.
    if (worker.membership == Membership::kLeft && rounds < kRoundsOfAnAbsence)
      continue;
    if (!TakesPart(worker)) lost.push_back(name);
  }
  if (lost.empty()) return "";
  std::string text =
      absl::StrCat("the run has trained on without ", NameWorkers(lost),
                   ". Unless another site holds the same data, what the model "
                   "has learnt from that data fades");
  if (kept == nullptr) return text;
  return absl::StrCat(
      text, ". Version ", kept->version,
      " is the last with all sites, and is kept: dilococtl export --version ",
      kept->version, " --out DIR");
}

std::string MinUpdatesWarning(const State& state) {
  std::string fading = FadingWarning(state, state.newest.version);
  if (!fading.empty()) return fading;
  std::set<std::vector<uint64_t>> texts;
  std::vector<std::string> awaited;
  const std::optional<OpenRound>& open = state.fragments[0].open;
  for (const auto& [name, worker] : state.workers) {
    if (worker.rounds_folded == 0) continue;
    texts.insert(TextsOf(state, worker));
    if (!TakesPart(worker) || (open.has_value() && !open->committed.empty() &&
                               !open->committed.contains(name)))
      awaited.push_back(name);
  }
  if (texts.size() < 2 && !texts.contains({})) return "";
  const ModelVersion* const kept = LastWithAllSites(state);
  return absl::StrCat(
      "if rounds close without ",
      awaited.empty() ? "a site" : NameWorkers(awaited),
      ", what the model has learnt from data that no other site holds fades. "
      "The run keeps the last model with all sites, so far version ",
      (kept != nullptr ? *kept : state.newest).version,
      ". To end the run instead, use dilococtl stop");
}

uint32_t SitesYetToCome(const State& state) {
  uint32_t awaited = state.guard.expected_workers;
  for (const auto& [name, worker] : state.workers) {
    // A job may end before its first round does.
    const bool stays = state.guard.workers.contains(name) &&
                       (worker.membership == Membership::kActive ||
                        worker.membership == Membership::kEvicted);
    if (awaited > 0 && (worker.rounds_folded > 0 || stays)) --awaited;
  }
  return awaited;
}

std::string AbsenceText(const State& state) {
  if (state.last_eval.has_value() &&
      state.last_eval->slices.front().windows == 0)
    return "";
  const std::vector<std::string> absent = AbsentSites(state);
  if (!absent.empty())
    return absl::StrCat("worker ", absent.front(), " was absent");
  return SitesYetToCome(state) > 0 ? "a worker of join.expected had not joined"
                                   : "";
}

}  // namespace diloco
