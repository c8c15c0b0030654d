#include "coordinator/core/absence.h"

#include <algorithm>
#include <unordered_set>

namespace diloco {
namespace {

bool TakesPart(const WorkerState& worker) {
  return worker.membership == Membership::kActive && worker.rounds_missed == 0;
}

// Returns the numbers of its leased files, or the ids of its own sources.
std::vector<uint64_t> TextsOf(const WorkerState& worker) {
  std::vector<uint64_t> texts(worker.data.files.begin(),
                              worker.data.files.end());
  if (worker.stages.empty()) return texts;
  for (const StageSource& source : worker.stages.back().sources)
    texts.push_back(source.id);
  return texts;
}

}  // namespace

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
    for (const uint64_t text : TextsOf(worker)) present.insert(text);
  }
  std::erase_if(absent, [&](const std::string& name) {
    const std::vector<uint64_t> texts = TextsOf(state.workers.at(name));
    return !texts.empty() && std::ranges::all_of(texts, [&](uint64_t text) {
      return present.contains(text);
    });
  });
  return absent;
}

uint32_t SitesYetToCome(const State& state) {
  uint32_t awaited = state.guard.expected_workers;
  for (const auto& [name, worker] : state.workers) {
    if (awaited > 0 &&
        (worker.rounds_folded > 0 || state.guard.workers.contains(name)))
      --awaited;
  }
  return awaited;
}

}  // namespace diloco
