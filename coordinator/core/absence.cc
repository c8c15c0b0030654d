#include "coordinator/core/absence.h"

#include <algorithm>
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
  std::unordered_map<uint64_t, uint64_t> by_text;
  for (const auto& [name, worker] : state.workers) {
    if (worker.rounds_folded == 0) continue;
    for (const uint64_t text : TextsOf(state, worker)) {
      uint64_t& least = by_text.try_emplace(text, UINT64_MAX).first->second;
      least = std::min(least, worker.rounds_missed);
    }
  }
  std::map<std::string, uint64_t> by_site;
  for (const std::string& name : absent) {
    const WorkerState& worker = state.workers.at(name);
    const std::vector<uint64_t> texts = TextsOf(state, worker);
    uint64_t most = texts.empty() ? worker.rounds_missed : 0;
    for (const uint64_t text : texts) most = std::max(most, by_text.at(text));
    by_site[name] = most;
  }
  return by_site;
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
