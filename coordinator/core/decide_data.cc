// Leases of the run's data. What came back is leased first; then, of each
// source of the mixture, the files that are furthest behind, several at once,
// each in its own shuffled order. What a worker that is away still has is taken
// from it only when an epoch would otherwise end without it: it may come back.

#include <algorithm>
#include <iterator>
#include <limits>
#include <map>
#include <numeric>
#include <set>
#include <string_view>
#include <tuple>
#include <unordered_map>
#include <unordered_set>

#include "absl/strings/str_cat.h"
#include "coordinator/core/data_balance.h"
#include "coordinator/core/decide.h"
#include "coordinator/core/mixture.h"
#include "coordinator/core/text_pieces.h"

namespace diloco {
namespace {

// New ones that a grant draws from of a source: enough to mix, few enough to
// journal.
constexpr size_t kFilesAtOnce = 8;

// Windows below which a grant is not cut shorter.
constexpr uint64_t kLeastMixed = 64;

using Files = std::vector<uint32_t>;  // By index, in order.

struct DigestHash {
  size_t operator()(const Digest& digest) const {
    return std::hash<std::string_view>()(
        {reinterpret_cast<const char*>(digest.bytes.data()),
         digest.bytes.size()});
  }
};

bool Holds(const Files& files, uint32_t file) {
  return std::binary_search(files.begin(), files.end(), file);
}

// How far the worker is to be leased its data, in tokens. Every step is one of
// all fragments, and rounds of different ones may open in any order: those of
// the first alone decide, so that the same windows go to the same workers in a
// run that is killed and goes on.
uint64_t Wanted(const Draft& draft, const std::string& worker) {
  const Policy& policy = draft.policy();
  const WorkerState& of = draft.state().workers.at(worker);
  const FragmentState& first = draft.state().fragments[0];
  uint64_t wanted = 0;
  const auto window = first.windows.find(worker);
  if (window != first.windows.end() && window->second.data_planned > 0) {
    uint64_t overlap = policy.overlap;
    if (first.open.has_value() && first.open->leases.contains(worker))
      overlap += first.open->leases.at(worker).overlap;
    wanted = window->second.data_planned + overlap * policy.batch_tokens;
  }
  // It trains on, however many rounds close without it. A whole interval, so
  // that it need not ask again soon, and no more for one beat.
  const auto soft = draft.soft().workers.find(worker);
  const uint64_t end = of.data.end * policy.seq_len;
  if (soft != draft.soft().workers.end() && soft->second.data_wanted > end) {
    wanted = std::max(wanted, end + policy.interval * policy.batch_tokens);
  }
  return wanted;
}

// Its update may still count.
bool AwaitsFold(const State& state, const std::string& worker) {
  const FragmentState& first = state.fragments[0];
  if (first.open.has_value() && first.open->committed.count(worker) != 0 &&
      state.workers.at(worker).membership != Membership::kEvicted) {
    return true;
  }
  return first.folding.has_value() &&
         std::any_of(first.folding->members.begin(),
                     first.folding->members.end(),
                     [&](const RoundMember& member) {
                       return member.worker == worker;
                     });
}

// A worker with pieces of a source of text can prepare any other of them.
bool CanTake(const Policy& policy, const Files& files, uint32_t file) {
  if (!policy.text) return Holds(files, file);
  return policy.mixture == nullptr ||
         std::ranges::any_of(*policy.mixture, [&](const DataSource& source) {
           return Holds(source.files, files[0]) && Holds(source.files, file);
         });
}

// A worker that is away and has windows of these files before `epoch`.
std::string WhoseToReclaim(const Policy& policy, const State& state,
                           const Files& files, uint64_t epoch) {
  for (const auto& [name, worker] : state.workers) {
    if (worker.membership == Membership::kActive || AwaitsFold(state, name)) {
      continue;
    }
    for (const DataGrant& grant : worker.data.grants) {
      for (const DataRange& range : grant.ranges) {
        if (range.epoch < epoch && CanTake(policy, files, range.file))
          return name;
      }
    }
  }
  return "";
}

struct Candidate {
  uint32_t file = 0;
  uint64_t epoch = 0;
  uint64_t next = 0;
  uint64_t windows = 0;

  bool operator<(const Candidate& other) const {
    const double mine =
        static_cast<double>(next) / static_cast<double>(windows);
    const double others =
        static_cast<double>(other.next) / static_cast<double>(other.windows);
    return std::tie(epoch, mine, file) <
           std::tie(other.epoch, others, other.file);
  }
};

// Where each of `files` goes on, those furthest behind first; `most` of them.
std::vector<Candidate> FurthestBehind(const Policy& policy, const State& state,
                                      const Files& files, size_t most) {
  std::vector<Candidate> candidates;
  for (const uint32_t index : files) {
    const uint64_t windows = SequencesOf(policy, state.data, index);
    const DataState::File place = PlaceOf(policy, state.data, index);
    if (windows > 0)
      candidates.push_back({index, place.epoch, place.next, windows});
  }
  const size_t best = std::min(most, candidates.size());
  std::partial_sort(candidates.begin(),
                    candidates.begin() + static_cast<ptrdiff_t>(best),
                    candidates.end());
  candidates.resize(best);
  return candidates;
}

// At most `windows` of what came back.
void TakeReturned(const Policy& policy, const State& state, const Files& files,
                  uint64_t windows, std::vector<DataRange>& ranges) {
  for (DataRange range : state.data.returned) {
    if (windows == 0 || ranges.size() == kMaxGrantRanges) return;
    if (!Holds(files, range.file) || IsDropped(policy, range.file)) continue;
    range.count = std::min(range.count, windows);
    windows -= range.count;
    ranges.push_back(range);
  }
}

void TakeNew(const std::vector<Candidate>& candidates, uint64_t windows,
             std::vector<DataRange>& ranges) {
  // All of one epoch, so that none is shuffled into the one before it.
  uint64_t files = 0;
  for (const Candidate& one : candidates) {
    files += one.epoch == candidates[0].epoch;
  }
  for (const Candidate& one : candidates) {
    if (windows == 0 || one.epoch != candidates[0].epoch) return;
    const uint64_t share = (windows + files - 1) / files;
    const uint64_t count = std::min(share, one.windows - one.next);
    ranges.push_back({one.file, one.epoch, one.next, count});
    windows -= count;
    --files;
  }
}

// A source as far as a worker has it.
struct HeldSource {
  Files files;
  std::vector<Candidate> behind;
  double weight = 0;
  double drawn = 0;      // This counts the windows of all workers.
  double short_of = 0;   // Windows that its share is behind by.
  uint64_t windows = 0;  // That it is to give.
};

// Sets what each source is short of when `total` windows have been drawn. If
// that leaves some of `windows` over, because a source's holder is away, the
// total is raised, so that these sources keep their ratio to each other.
void FindShortfalls(uint64_t windows, double total,
                    std::vector<HeldSource>& sources) {
  double filled = std::numeric_limits<double>::infinity();
  while (true) {
    double weight = 0, drawn = static_cast<double>(windows);
    for (const HeldSource& source : sources) {
      if (source.weight * filled <= source.drawn) continue;
      weight += source.weight;
      drawn += source.drawn;
    }
    if (weight == 0 || drawn / weight >= filled) break;
    filled = drawn / weight;
  }
  // A smaller difference is rounding.
  if (filled > total + 0.5) total = filled;
  for (HeldSource& source : sources)
    source.short_of = std::max(0.0, source.weight * total - source.drawn);
}

// Splits `windows` among the sources by what each is short of, to whole ones.
void Split(uint64_t windows, std::vector<HeldSource>& sources) {
  double all = 0;
  for (const HeldSource& source : sources) all += source.short_of;
  uint64_t left = windows;
  std::vector<std::pair<double, size_t>> rests;
  for (size_t i = 0; i < sources.size(); ++i) {
    const double part = static_cast<double>(windows) *
                        (all > 0 ? sources[i].short_of / all
                                 : 1 / static_cast<double>(sources.size()));
    sources[i].windows = std::min(left, static_cast<uint64_t>(part));
    left -= sources[i].windows;
    rests.push_back({static_cast<double>(sources[i].windows) - part, i});
  }
  std::sort(rests.begin(), rests.end());
  for (size_t i = 0; left > 0; i = (i + 1) % rests.size(), --left) {
    ++sources[rests[i].second].windows;
  }
}

// The sources that give the worker its next `windows`. Shares are kept of what
// all workers draw: who has a source that others lack gets more of it.
std::vector<HeldSource> NextSources(const Policy& policy, const State& state,
                                    const Files& files, uint64_t windows) {
  std::vector<HeldSource> sources;
  // A piece of text that was passed over would stay on its worker's disk.
  const size_t at_once = policy.text ? kMaxGrantRanges : kFilesAtOnce;
  if (policy.mixture == nullptr) {
    HeldSource& all = sources.emplace_back();
    all.files = files;
    all.behind = FurthestBehind(policy, state, all.files, at_once);
    all.windows = windows;
    if (all.behind.empty()) sources.clear();
    return sources;
  }
  const std::vector<DataSource>& mixture = *policy.mixture;
  if (!CoversMixture(policy, state.data, files)) return sources;
  std::vector<uint64_t> drawn = LeasedOfSources(policy, state.data);
  // Sequences that came back may wait long for their piece.
  for (size_t i = 0; policy.text && i < mixture.size(); ++i) {
    for (const DataRange& range : state.data.returned) {
      if (Holds(mixture[i].files, range.file))
        drawn[i] -= std::min(drawn[i], range.count);
    }
  }
  const uint64_t total = std::accumulate(drawn.begin(), drawn.end(), windows);
  for (size_t i = 0; i < mixture.size(); ++i) {
    if (mixture[i].weight == 0) continue;
    HeldSource held;
    std::set_intersection(files.begin(), files.end(), mixture[i].files.begin(),
                          mixture[i].files.end(),
                          std::back_inserter(held.files));
    held.behind =
        FurthestBehind(policy, state, held.files,
                       std::min(at_once, kMaxGrantRanges / mixture.size()));
    if (held.behind.empty()) continue;
    held.weight = mixture[i].weight;
    held.drawn = static_cast<double>(drawn[i]);
    sources.push_back(std::move(held));
  }
  FindShortfalls(windows, static_cast<double>(total), sources);
  if (!sources.empty()) Split(windows, sources);
  std::erase_if(sources,
                [](const HeldSource& source) { return source.windows == 0; });
  // Where one ends its epoch sooner than the others give their part, it would
  // go on in a lump behind them: the grant ends with it, and another follows.
  double fits = 1;
  for (const HeldSource& source : sources) {
    uint64_t left = 0;
    for (const Candidate& one : source.behind) {
      if (one.epoch == source.behind[0].epoch) left += one.windows - one.next;
    }
    fits = std::min(
        fits, static_cast<double>(left) / static_cast<double>(source.windows));
  }
  const uint64_t least = policy.text ? 1 : kLeastMixed;
  if (fits == 1 || windows <= least) return sources;
  const auto shorter =
      static_cast<uint64_t>(fits * static_cast<double>(windows));
  return NextSources(policy, state, files,
                     std::clamp(shorter, least, windows - 1));
}

}  // namespace

absl::StatusOr<std::vector<uint32_t>> FilesHeld(const Policy& policy,
                                                const JoinEvent& event) {
  std::vector<uint32_t> held;
  if (policy.files == nullptr || policy.text) return held;
  const std::unordered_set<Digest, DigestHash> offered(event.files.begin(),
                                                       event.files.end());
  for (uint32_t i = 0; i < policy.files->size(); ++i) {
    if (offered.count((*policy.files)[i].digest) != 0) held.push_back(i);
  }
  if (held.empty()) {
    return absl::FailedPreconditionError(absl::StrCat(
        "worker ", event.worker, " has none of the ", policy.files->size(),
        " training files of data.manifest (it offers ", event.files.size(),
        "), whose sequences this run leases (data.assignment): copy some into "
        "its data_dir, with their dataset.json, and name no `shard`"));
  }
  return held;
}

std::vector<uint32_t> FileNumbers(const Policy& policy,
                                  const std::vector<Digest>& offered) {
  std::vector<uint32_t> numbers(offered.size(), 0);
  if (policy.files == nullptr || offered.empty()) return numbers;
  std::unordered_map<Digest, uint32_t, DigestHash> known(policy.files->size());
  for (uint32_t i = 0; i < policy.files->size(); ++i) {
    known[(*policy.files)[i].digest] = i + 1;
  }
  for (size_t i = 0; i < offered.size(); ++i) {
    const auto number = known.find(offered[i]);
    if (number != known.end()) numbers[i] = number->second;
  }
  return numbers;
}

void LeaseDueData(Draft& draft) {
  const Policy& policy = draft.policy();
  if (policy.files == nullptr || draft.state().finished) return;
  std::vector<std::string> active;
  for (const auto& [name, worker] : draft.state().workers) {
    if (worker.membership == Membership::kActive && IsLeased(policy, worker))
      active.push_back(name);
  }
  for (const std::string& name : active) {
    if (HasUnreadableGrant(draft, name) && !AwaitsFold(draft.state(), name)) {
      draft.Say(absl::StrCat(
          "worker ", name,
          " cannot read the text that it had leased, which is reassigned"));
      draft.Add(DataReclaimed{name});
    }
    const uint64_t wanted =
        (Wanted(draft, name) + policy.seq_len - 1) / policy.seq_len;
    const LeasedData& data = draft.state().workers.at(name).data;
    if (data.end >= wanted && !PoolNeedsCare(draft, name)) continue;
    while (true) {
      const ReadyFiles ready = policy.text ? RefillPool(draft, name)
                                           : ReadyFiles{data.files, data.files};
      if (data.end >= wanted ||
          !CoversMixture(policy, draft.state().data, ready.for_returned))
        break;
      const uint64_t windows = std::min(wanted - data.end, kMaxGrantWindows);
      DataLeased leased;
      leased.worker = name;
      leased.window_tokens = policy.seq_len;
      leased.grant.first = data.end;
      TakeReturned(policy, draft.state(), ready.for_returned, windows,
                   leased.grant.ranges);
      if (leased.grant.ranges.empty()) {
        const std::vector<HeldSource> sources =
            NextSources(policy, draft.state(), ready.for_new, windows);
        if (sources.empty()) break;
        std::string away;
        for (const HeldSource& source : sources) {
          if (!away.empty()) break;
          away = WhoseToReclaim(policy, draft.state(), source.files,
                                source.behind[0].epoch);
        }
        if (!away.empty()) {
          draft.Say(
              absl::StrCat("the data that worker ", away,
                           " had leased and not submitted is reassigned"));
          draft.Add(DataReclaimed{away});
          continue;
        }
        for (const HeldSource& source : sources) {
          TakeNew(source.behind, source.windows, leased.grant.ranges);
        }
      }
      draft.Add(std::move(leased));
    }
  }
}

}  // namespace diloco
