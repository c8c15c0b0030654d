#include "coordinator/core/evolve_data.h"

#include <algorithm>
#include <tuple>

#include "absl/strings/str_cat.h"
#include "coordinator/core/evolve_round.h"
#include "coordinator/core/loss_watch.h"

namespace diloco {
namespace {

bool InOrder(const DataRange& a, const DataRange& b) {
  return std::tie(a.epoch, a.file, a.first) <
         std::tie(b.epoch, b.file, b.first);
}

bool Touch(const DataRange& a, const DataRange& b) {
  return a.epoch == b.epoch && a.file == b.file && a.first + a.count == b.first;
}

absl::Status Impossible(const DataRange& range, absl::string_view what) {
  return absl::InvalidArgumentError(absl::StrCat(
      "windows ", range.first, " to ", range.first + range.count, " of file ",
      range.file, " in epoch ", range.epoch, ": ", what));
}

void Return(DataState& data, const DataRange& range) {
  std::vector<DataRange>& all = data.returned;
  auto at = std::lower_bound(all.begin(), all.end(), range, InOrder);
  at = all.insert(at, range);
  if (at + 1 != all.end() && Touch(*at, *(at + 1))) {
    at->count += (at + 1)->count;
    all.erase(at + 1);
  }
  if (at != all.begin() && Touch(*(at - 1), *at)) {
    (at - 1)->count += at->count;
    all.erase(at);
  }
}

// Of what came back, or the next of the file.
absl::Status Take(DataState& data, const DataRange& range) {
  if (range.count == 0) return Impossible(range, "nothing is leased");
  std::vector<DataRange>& all = data.returned;
  const auto behind = std::upper_bound(all.begin(), all.end(), range, InOrder);
  if (behind != all.begin()) {
    const auto from = behind - 1;
    if (from->epoch == range.epoch && from->file == range.file &&
        from->first == range.first && from->count >= range.count) {
      from->first += range.count;
      from->count -= range.count;
      if (from->count == 0) all.erase(from);
      return absl::OkStatus();
    }
  }
  DataState::File& file = data.files[range.file];
  const bool next_epoch = range.epoch == file.epoch + 1 && range.first == 0;
  if (!next_epoch && (range.epoch != file.epoch || range.first != file.next)) {
    return Impossible(range, absl::StrCat("the next of the file is ", file.next,
                                          " in epoch ", file.epoch));
  }
  file.epoch = range.epoch;
  file.next = range.first + range.count;
  return absl::OkStatus();
}

// What lies in [first, end) of its stream.
void ReturnPart(DataState& data, const LeasedData& of, uint64_t first,
                uint64_t end) {
  for (const DataGrant& grant : of.grants) {
    for (const DataRange& range : PartOf(grant, first, end)) {
      Return(data, range);
    }
  }
}

void Settle(LeasedData& of, uint64_t until) {
  of.settled = until;
  std::erase_if(of.grants, [until](const DataGrant& grant) {
    return EndOf(grant) <= until;
  });
}

}  // namespace

absl::Status EvolveData(State& state, const DataLeased& fact) {
  const auto worker = state.workers.find(fact.worker);
  if (worker == state.workers.end()) {
    return absl::InvalidArgumentError(
        absl::StrCat("data of worker ", fact.worker, ", which never joined"));
  }
  LeasedData& of = worker->second.data;
  if (fact.grant.first != of.end || fact.grant.ranges.empty() ||
      fact.grant.ranges.size() > kMaxGrantRanges ||
      WindowsOf(fact.grant) > kMaxGrantWindows || fact.window_tokens == 0) {
    return absl::InvalidArgumentError(
        absl::StrCat("worker ", fact.worker, " was leased its windows up to ",
                     of.end, ", now come ", fact.grant.ranges.size(),
                     " ranges from ", fact.grant.first, " on"));
  }
  // As a whole or not at all.
  DataState data = state.data;
  for (const DataRange& range : fact.grant.ranges) {
    const absl::Status taken = Take(data, range);
    if (!taken.ok()) return taken;
  }
  data.window_tokens = fact.window_tokens;
  state.data = std::move(data);
  of.end = EndOf(fact.grant);
  of.grants.push_back(fact.grant);
  return absl::OkStatus();
}

absl::Status EvolveData(State& state, const DataReclaimed& fact) {
  const auto worker = state.workers.find(fact.worker);
  // In a run with text, an active worker may be unable to read its data.
  if (worker == state.workers.end() ||
      (worker->second.membership == Membership::kActive &&
       state.data.shards.empty())) {
    return absl::InvalidArgumentError(
        absl::StrCat("data of worker ", fact.worker, ", which is not away"));
  }
  RevokeData(state, fact.worker);
  return absl::OkStatus();
}

absl::Status EvolveData(State& state, const TextAssigned& fact) {
  if (!state.workers.contains(fact.worker) ||
      !std::ranges::is_sorted(fact.pieces)) {
    return absl::InvalidArgumentError(
        absl::StrCat("text for worker ", fact.worker,
                     ", which never joined, or out of order"));
  }
  state.workers.at(fact.worker).data.pieces = fact.pieces;
  return absl::OkStatus();
}

absl::Status EvolveData(State& state, const TextPrepared& fact) {
  if (state.data.shards.emplace(fact.shard.piece, fact.shard).second)
    return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat("piece ", fact.shard.piece, " has a shard already"));
}

void ContinueData(State& state, const RunContinued& fact) {
  for (const DataRange& range : fact.leased)
    state.data.files[range.file] = {range.epoch, range.first + range.count};
  state.data.mixed = state.data.files;
  for (const DataRange& range : fact.returned) Return(state.data, range);
}

void PutInForce(State& state, const std::string& key,
                const std::string& value) {
  std::string& in_force = state.settings.in_force[key];
  if (key == "data.mixture" && in_force != value) {
    state.data.mixed = state.data.files;
    WatchNewMixture(state);
    ForgetNorms(state);
  }
  // Nobody has asked for the larger updates of a longer automatic interval.
  if (key == "sync.interval" && in_force != value && value.starts_with("auto"))
    ForgetNorms(state);
  in_force = value;
}

void SettleData(State& state, const std::string& worker,
                const UpdateValue& update) {
  const uint64_t unit = state.data.window_tokens;
  if (unit == 0 || update.data_end == 0) return;
  LeasedData& of = state.workers.at(worker).data;
  const uint64_t end = std::min(update.data_end / unit, of.end);
  const uint64_t first = std::min(
      end, (update.data_end - std::min(update.tokens, update.data_end)) / unit);
  if (end <= of.settled) return;
  if (first > of.settled) ReturnPart(state.data, of, of.settled, first);
  state.data.folded += end - std::max(first, of.settled);
  Settle(of, end);
}

void RevokeData(State& state, const std::string& worker) {
  LeasedData& of = state.workers.at(worker).data;
  if (of.end == 0) return;
  ReturnPart(state.data, of, of.settled, of.end);
  Settle(of, of.end);
  of.revoked = of.end;
  StartDataAgain(state, worker);
}

void StartDataAgain(State& state, const std::string& worker) {
  const WorkerState& of = state.workers.at(worker);
  const uint64_t start =
      std::max(of.data_end, of.data.revoked * state.data.window_tokens);
  if (start == 0) return;
  for (FragmentState& fragment : state.fragments) {
    BeginWindowData(fragment.windows[worker], start);
  }
}

}  // namespace diloco
