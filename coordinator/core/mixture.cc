#include "coordinator/core/mixture.h"

#include <algorithm>
#include <string>

#include "common/base/utf8.h"
#include "common/data/draw_plan.h"
#include "coordinator/core/data_balance.h"

namespace diloco {
namespace {

std::vector<DrawPlan::Use> UsesAt(std::vector<DataStage> stages,
                                  uint64_t cursor) {
  while (stages.size() > 1 && stages.back().begin > cursor) stages.pop_back();
  return DrawPlan(stages).Uses(cursor);
}

void AddOwn(const WorkerState& worker, uint64_t first, uint64_t end,
            uint32_t seq_len, SourceTokens& sources) {
  // A later stage only adds to the end of this list.
  const std::vector<DrawPlan::Use> before = UsesAt(worker.stages, first);
  const std::vector<DrawPlan::Use> after = UsesAt(worker.stages, end);
  for (size_t i = 0; i < after.size(); ++i) {
    const uint64_t drawn =
        after[i].drawn - (i < before.size() ? before[i].drawn : 0);
    // A long name may have been cut within a character, which protobuf refuses.
    if (drawn > 0) sources[Printable(after[i].source.name)] += drawn * seq_len;
  }
}

std::string SourceOfFile(const Policy& policy, uint32_t file) {
  if (policy.mixture != nullptr) {
    for (const DataSource& source : *policy.mixture) {
      if (std::ranges::binary_search(source.files, file)) return source.name;
    }
  }
  return policy.text ? (*policy.files)[file].name : "all files";
}

}  // namespace

SourceTokens SourcesOfRound(const Policy& policy, const State& state,
                            const std::vector<RoundMember>& members) {
  SourceTokens sources;
  const auto& round = state.fragments[0].open;
  if (policy.seq_len == 0 || !round.has_value()) return sources;
  for (const RoundMember& member : members) {
    const WorkerState& worker = state.workers.at(member.worker);
    const uint64_t end =
        round->committed.at(member.worker).value.data_end / policy.seq_len;
    const uint64_t first = end - std::min(end, member.tokens / policy.seq_len);
    if (!worker.stages.empty())
      AddOwn(worker, first, end, policy.seq_len, sources);
    for (const DataGrant& grant : worker.data.grants) {
      for (const DataRange& range : PartOf(grant, first, end))
        sources[SourceOfFile(policy, range.file)] +=
            range.count * policy.seq_len;
    }
  }
  return sources;
}

std::vector<uint64_t> LeasedOfSources(const Policy& policy,
                                      const DataState& data) {
  const auto place = [&](const std::map<uint32_t, DataState::File>& all,
                         uint32_t index) {
    const auto file = all.find(index);
    if (file == all.end()) return uint64_t{0};
    return file->second.epoch * SequencesOf(policy, data, index) +
           file->second.next;
  };
  std::vector<uint64_t> leased;
  for (const DataSource& source : *policy.mixture) {
    uint64_t& count = leased.emplace_back();
    for (const uint32_t index : source.files)
      count += place(data.files, index) - place(data.mixed, index);
  }
  return leased;
}

bool IsDropped(const Policy& policy, uint32_t file) {
  return policy.mixture != nullptr &&
         std::ranges::any_of(*policy.mixture, [file](const DataSource& source) {
           return source.weight == 0 &&
                  std::ranges::binary_search(source.files, file);
         });
}

bool HasOnlyDroppedFiles(const Policy& policy, const WorkerState& worker) {
  return policy.mixture != nullptr && !policy.text &&
         std::ranges::all_of(worker.data.files, [&](uint32_t file) {
           return IsDropped(policy, file);
         });
}

}  // namespace diloco
