#include "coordinator/core/data_balance.h"

#include <algorithm>
#include <set>
#include <utility>

namespace diloco {

uint64_t SequencesOf(const Policy& policy, const DataState& data,
                     uint32_t file) {
  const auto shard = data.shards.find(file);
  return shard == data.shards.end()
             ? (*policy.files)[file].windows
             : WindowsOf(shard->second.tokens, policy.seq_len);
}

DataState::File PlaceOf(const Policy& policy, const DataState& data,
                        uint32_t file) {
  const auto found = data.files.find(file);
  if (found == data.files.end()) return {};
  DataState::File place = found->second;
  if (place.next == SequencesOf(policy, data, file))
    place = {place.epoch + 1, 0};
  return place;
}

DataBalance BalanceOfData(const State& state) {
  DataBalance balance;
  balance.folded = state.data.folded;
  for (const auto& [name, worker] : state.workers) {
    (worker.membership == Membership::kActive ? balance.held : balance.away) +=
        worker.data.end - worker.data.settled;
  }
  for (const DataRange& range : state.data.returned) {
    balance.returned += range.count;
  }
  return balance;
}

DataReach ReachOfData(const Policy& policy, const State& state) {
  const std::vector<DataFile>& files = *policy.files;
  std::set<uint32_t> held;
  for (const auto& [name, worker] : state.workers) {
    if (worker.membership != Membership::kActive) continue;
    held.insert(worker.data.files.begin(), worker.data.files.end());
  }
  DataReach reach;
  reach.epoch = ~uint64_t{0};
  reach.text = policy.text;
  if (policy.text) reach.unprepared = files.size() - state.data.shards.size();
  const auto add = [&](uint32_t file, uint64_t epoch, uint64_t windows) {
    if (epoch > reach.epoch) return;
    if (std::exchange(reach.epoch, epoch) > epoch)
      reach.left = reach.unreachable = 0;
    reach.left += windows;
    if (!policy.text && !held.contains(file)) reach.unreachable += windows;
  };
  // Most pieces of a large corpus come after the last one that has a shard.
  const auto& shards = state.data.shards;
  const size_t known =
      shards.empty() ? files.size() : shards.rbegin()->first + 1;
  for (uint32_t i = 0; i < files.size(); ++i) {
    const uint64_t windows =
        i < known ? SequencesOf(policy, state.data, i) : files[i].windows;
    if (windows == 0) continue;
    reach.windows += windows;
    const DataState::File place =
        i < known ? PlaceOf(policy, state.data, i) : DataState::File();
    add(i, place.epoch, windows - place.next);
  }
  for (const DataRange& range : state.data.returned)
    add(range.file, range.epoch, range.count);
  return reach;
}

std::vector<DrawPlan::Use> SourceUses(const WorkerState& worker) {
  if (worker.stages.empty()) return {};
  return DrawPlan(worker.stages)
      .Uses(worker.data_end / worker.stages.back().seq_len);
}

bool DataHasRunOut(const State& state) {
  for (const auto& [index, file] : state.data.files) {
    if (file.epoch > 0) return true;
  }
  for (const auto& [name, worker] : state.workers) {
    for (const DrawPlan::Use& use : SourceUses(worker)) {
      if (use.current && use.repeated() > 0) return true;
    }
  }
  return false;
}

}  // namespace diloco
