#include "coordinator/core/text_pieces.h"

#include <algorithm>
#include <cmath>
#include <map>
#include <numeric>
#include <set>
#include <tuple>

#include "absl/strings/str_cat.h"
#include "coordinator/core/data_balance.h"
#include "coordinator/core/mixture.h"
#include "coordinator/core/soft.h"

namespace diloco {
namespace {

constexpr double kMixedPieces = 8;
constexpr double kFirstPieces = 3;  // The first step waits for these.
constexpr double kRoundsInReserve = 2;
constexpr double kLargestPool = 160;
// The number of failed pieces at which the site or the recipe is taken to be
// the cause.
constexpr size_t kMostFailedPieces = 64;
// An epoch can end without this share of its pieces. If more of them fail, the
// worker waits instead of repeating the rest.
constexpr double kDispensableShare = 0.05;
constexpr uint64_t kMostShardTokens = uint64_t{1} << 40;
constexpr uint64_t kNoEpoch = UINT64_MAX;

const TextReport* TextReportOf(const Soft& soft, const std::string& worker) {
  const auto found = soft.workers.find(worker);
  if (found == soft.workers.end()) return nullptr;
  const std::optional<TextReport>& report = found->second.text;
  return report.has_value() ? &*report : nullptr;
}

bool HasFailed(const TextReport& report, uint32_t piece) {
  return std::ranges::count(report.failed, piece) > 0;
}

bool IsReady(const DataState& data, const TextReport& report, uint32_t piece) {
  const auto shard = data.shards.find(piece);
  return shard != data.shards.end() &&
         std::ranges::count(report.ready, shard->second) > 0;
}

// Returns whether the worker has been leased nothing since it began.
bool IsCold(const LeasedData& data) { return data.end == data.revoked; }

// Returns the index of the piece's source in the mixture, or 0 without one.
size_t SourceOfPiece(const Policy& policy, uint32_t piece) {
  if (policy.mixture == nullptr) return 0;
  return std::ranges::find_if(*policy.mixture,
                              [&](const DataSource& source) {
                                return std::ranges::binary_search(source.files,
                                                                  piece);
                              }) -
         policy.mixture->begin();
}

// Returns the pieces that the worker has been leased, but has to make again.
std::vector<uint32_t> LostShards(const DataState& data,
                                 const LeasedData& worker,
                                 const TextReport& report) {
  const bool lists_all = report.ready.size() < kMostAssignedPieces;
  std::vector<uint32_t> lost;
  for (const DataGrant& grant : worker.grants) {
    for (const DataRange& range : grant.ranges) {
      if (lists_all ? !IsReady(data, report, range.file)
                    : HasFailed(report, range.file))
        lost.push_back(range.file);
    }
  }
  return lost;
}

// Chooses one worker's pool, source by source.
class PoolPlanner {
 public:
  PoolPlanner(const Draft& draft, const std::string& worker,
              const TextReport& report)
      : policy_(draft.policy()),
        data_(draft.state().data),
        report_(report),
        held_(draft.state().workers.at(worker).data.pieces),
        starts_(IsCold(draft.state().workers.at(worker).data) ||
                draft.soft().workers.at(worker).step_seconds <= 0) {
    for (const auto& [name, other] : draft.state().workers) {
      if (name == worker || other.membership != Membership::kActive ||
          !IsLeased(policy_, other))
        continue;
      for (const uint32_t piece : other.data.pieces) ++claims_[piece];
    }
    for (const DataRange& range : data_.returned) returned_.insert(range.file);
  }

  // `pieces` are all of the source, in ascending order.
  void Plan(const std::vector<uint32_t>& pieces, double weight) {
    weight_ = weight;
    count_ = reserve_ = 0;
    const auto is_ours = [&](uint32_t piece) {
      return std::ranges::binary_search(pieces, piece);
    };
    const auto failed =
        static_cast<double>(std::ranges::count_if(report_.failed, is_ours));
    const bool dispensable =
        failed <=
        std::max(1.0, kDispensableShare * static_cast<double>(pieces.size()));
    uint64_t epoch = kNoEpoch;
    for (size_t i = pieces.size(); i > 0 && epoch > 0; --i) {
      if (!dispensable || !HasFailed(report_, pieces[i - 1]))
        epoch = std::min(epoch, EpochOf(pieces[i - 1]));
    }
    tails_.clear();
    for (const uint32_t piece : held_) {
      if (is_ours(piece)) Review(piece, epoch);
    }
    if (epoch != kNoEpoch && report_.failed.size() < kMostFailedPieces) {
      double extra = starts_ ? 0 : kMixedPieces;
      for (const uint32_t piece : returned_) {
        if (is_ours(piece) && IsFree(piece) && HasRoom() &&
            (NeedsMore() || --extra >= 0))
          Add(piece, epoch);
      }
      Fill(pieces, epoch);
      // Shards for later would hide that the worker has nothing to train on.
      if (!starts_ && report_.trouble.empty()) Fill(pieces, epoch + 1);
    }
    for (const uint32_t piece : pool_) {
      if (!is_ours(piece) || !IsReady(data_, report_, piece)) continue;
      ready_.for_returned.push_back(piece);
      if (EpochOf(piece) == epoch) ready_.for_new.push_back(piece);
    }
  }

  std::vector<uint32_t> pool() const { return {pool_.begin(), pool_.end()}; }
  ReadyFiles TakeReady() {
    std::ranges::sort(ready_.for_returned);
    std::ranges::sort(ready_.for_new);
    return std::move(ready_);
  }

 private:
  uint64_t EpochOf(uint32_t piece) const {
    return SequencesOf(policy_, data_, piece) == 0
               ? kNoEpoch
               : PlaceOf(policy_, data_, piece).epoch;
  }
  bool Follows(uint32_t piece) const {
    return piece < policy_.files->size() && (*policy_.files)[piece].follows;
  }
  bool ContinuesVisit(uint32_t piece) const {
    return Follows(piece) && !(*policy_.files)[piece].begins_visit;
  }
  bool IsFree(uint32_t piece) const {
    return !claims_.contains(piece) && !pool_.contains(piece);
  }
  bool HasRoom() const {
    return pool_.size() < kMostAssignedPieces &&
           count_ < 2 + kLargestPool * weight_;
  }
  bool NeedsMore() const {
    if (starts_) return count_ < kFirstPieces * weight_;
    const double round =
        static_cast<double>(policy_.interval * policy_.batch_tokens) /
        policy_.seq_len;
    return count_ < std::max(2.0, kMixedPieces * weight_) ||
           reserve_ < kRoundsInReserve * round * weight_;
  }

  void Add(uint32_t piece, uint64_t epoch) {
    if (pool_.size() == kMostAssignedPieces || !pool_.insert(piece).second ||
        HasFailed(report_, piece))
      return;
    ++count_;
    if (EpochOf(piece) != epoch) return;
    const auto others = claims_.find(piece);
    reserve_ += static_cast<double>(SequencesOf(policy_, data_, piece) -
                                    PlaceOf(policy_, data_, piece).next) /
                (others == claims_.end() ? 1 : 1 + others->second);
    std::erase(tails_, piece - 1);
    if (ContinuesVisit(piece + 1)) tails_.push_back(piece);
  }

  // The worker's reader stands at the end of `piece`.
  void ContinueStream(uint32_t piece, uint64_t epoch) {
    if (ContinuesVisit(piece + 1) && IsFree(piece + 1) &&
        EpochOf(piece + 1) == epoch)
      Add(piece + 1, epoch);
  }

  void Review(uint32_t piece, uint64_t epoch) {
    if (returned_.contains(piece) ||
        (EpochOf(piece) <= epoch && EpochOf(piece) != kNoEpoch)) {
      Add(piece, epoch);
    } else {
      ContinueStream(piece, epoch);
    }
  }

  void Fill(const std::vector<uint32_t>& pieces, uint64_t epoch) {
    enum Choice { kOwnFile, kFree, kShared };
    const std::vector<DataFile>& files = *policy_.files;
    for (const Choice choice : {kOwnFile, kFree, kShared}) {
      for (uint32_t turn = 0; turn < files.size(); ++turn) {
        const uint32_t piece = files[turn].drawn_here.value_or(turn);
        if (pieces.size() < files.size() &&
            !std::ranges::binary_search(pieces, piece))
          continue;
        // A worker with enough open files continues those, each in its turn.
        while (NeedsMore() && HasRoom() &&
               static_cast<double>(tails_.size()) >= kMixedPieces * weight_) {
          const uint32_t tail = tails_.front();
          tails_.erase(tails_.begin());
          ContinueStream(tail, epoch);
        }
        if (!NeedsMore() || !HasRoom()) return;
        if (EpochOf(piece) != epoch || (choice != kShared && !IsFree(piece)))
          continue;
        const bool amid_file = Follows(piece) && (!IsFree(piece - 1) ||
                                                  EpochOf(piece - 1) == epoch);
        if (choice != kOwnFile || !amid_file) Add(piece, epoch);
      }
    }
  }

  const Policy& policy_;
  const DataState& data_;
  const TextReport& report_;
  const std::vector<uint32_t>& held_;
  const bool starts_;
  std::map<uint32_t, int> claims_;  // How many other workers hold each piece.
  std::set<uint32_t> returned_;
  std::set<uint32_t> pool_;
  ReadyFiles ready_;
  // The current source's weight, and the number of its pieces in the pool.
  double weight_ = 1;
  double count_ = 0;
  double reserve_ = 0;           // The worker's share of the sequences.
  std::vector<uint32_t> tails_;  // The last piece of each open file.
};

}  // namespace

absl::Status CheckTextJoin(const Policy& policy, const WorkerState* worker,
                           const JoinEvent& event) {
  if (!policy.text) {
    if (!event.takes_text) return absl::OkStatus();
    return absl::InvalidArgumentError(
        absl::StrCat("this run has no data.text, so the worker needs ",
                     policy.files != nullptr
                         ? "--data-dir, with the run's dataset.json and shards"
                         : "--text or --shard"));
  }
  if (!event.files.empty() || event.takes_text != event.sources.empty()) {
    return absl::InvalidArgumentError(
        "this run has data.text. To train on that, start the worker in a "
        "directory without a dataset.json, "
        "and without data_dir. For data of its own, give it --text or --shard");
  }
  if (worker == nullptr ||
      (event.takes_text ? worker->stages.empty() : worker->data.end == 0))
    return absl::OkStatus();
  return absl::InvalidArgumentError(
      absl::StrCat("worker ", event.worker, " has trained on ",
                   event.takes_text ? "data of its own" : "the run's text",
                   " so far; start it as before, or under another name"));
}

void RecordShards(Draft& draft) {
  if (!draft.policy().text || draft.state().finished) return;
  for (const auto& [name, worker] : draft.state().workers) {
    const TextReport* const report = TextReportOf(draft.soft(), name);
    if (report == nullptr || worker.membership != Membership::kActive) continue;
    for (const TextShard& shard : report->ready) {
      if (!draft.state().data.shards.contains(shard.piece) &&
          shard.fingerprint != 0 && shard.tokens <= kMostShardTokens &&
          std::ranges::binary_search(worker.data.pieces, shard.piece))
        draft.Add(TextPrepared{name, shard});
    }
  }
}

bool PoolNeedsCare(const Draft& draft, const std::string& worker) {
  if (!draft.policy().text) return false;
  const LeasedData& data = draft.state().workers.at(worker).data;
  const TextReport* const report = TextReportOf(draft.soft(), worker);
  // The pool grows to its full size during the worker's first round.
  return data.settled == data.revoked || data.pieces.empty() ||
         (report != nullptr && !report->trouble.empty());
}

bool HasUnreadableGrant(const Draft& draft, const std::string& worker) {
  const TextReport* const report = TextReportOf(draft.soft(), worker);
  if (report == nullptr || report->trouble.empty()) return false;
  const State& state = draft.state();
  return std::ranges::any_of(
      LostShards(state.data, state.workers.at(worker).data, *report),
      [&](uint32_t piece) {
        return HasFailed(*report, piece) || IsDropped(draft.policy(), piece);
      });
}

ReadyFiles RefillPool(Draft& draft, const std::string& worker) {
  const Policy& policy = draft.policy();
  const TextReport* const report = TextReportOf(draft.soft(), worker);
  if (report == nullptr) return {};
  PoolPlanner planner(draft, worker, *report);
  if (policy.mixture == nullptr) {
    std::vector<uint32_t> all(policy.files->size());
    std::iota(all.begin(), all.end(), 0);
    planner.Plan(all, 1);
  } else {
    for (const DataSource& source : *policy.mixture) {
      if (source.weight > 0) planner.Plan(source.files, source.weight);
    }
  }
  if (planner.pool() != draft.state().workers.at(worker).data.pieces)
    draft.Add(TextAssigned{worker, planner.pool()});
  return planner.TakeReady();
}

bool CoversMixture(const Policy& policy, const DataState& data,
                   const std::vector<uint32_t>& files) {
  if (!policy.text || policy.mixture == nullptr) return true;
  const auto has_sequences = [&](uint32_t piece) {
    return SequencesOf(policy, data, piece) > 0;
  };
  return std::ranges::all_of(*policy.mixture, [&](const DataSource& source) {
    const auto is_ours = [&](uint32_t piece) {
      return std::ranges::binary_search(source.files, piece);
    };
    return source.weight == 0 || std::ranges::any_of(files, is_ours) ||
           std::ranges::none_of(source.files, has_sequences);
  });
}

std::vector<uint32_t> AwaitedPieces(const Policy& policy, const State& state,
                                    const Soft& soft,
                                    const std::string& worker) {
  const TextReport* const report = TextReportOf(soft, worker);
  if (!policy.text || report == nullptr) return {};
  const LeasedData& data = state.workers.at(worker).data;
  // A source continues with its earliest epoch, as far as pieces have not
  // failed.
  const auto rank = [&](uint32_t piece) {
    return std::tuple(HasFailed(*report, piece),
                      PlaceOf(policy, state.data, piece).epoch,
                      !IsReady(state.data, *report, piece));
  };
  std::map<size_t, uint32_t> next;  // Each source's next piece.
  for (const uint32_t piece : data.pieces) {
    if (SequencesOf(policy, state.data, piece) == 0) continue;
    uint32_t& best =
        next.emplace(SourceOfPiece(policy, piece), piece).first->second;
    if (rank(piece) < rank(best)) best = piece;
  }
  for (const uint32_t piece : LostShards(state.data, data, *report))
    next[SourceOfPiece(policy, piece)] = piece;
  std::vector<uint32_t> awaited;
  for (const auto& [source, piece] : next) {
    if (!IsReady(state.data, *report, piece)) awaited.push_back(piece);
  }
  return awaited;
}

bool LacksText(const Policy& policy, const State& state, const Soft& soft,
               const std::string& worker) {
  if (!policy.text || !IsLeased(policy, state.workers.at(worker))) return false;
  const LeasedData& data = state.workers.at(worker).data;
  const TextReport* const report = TextReportOf(soft, worker);
  if (report == nullptr) return IsCold(data);
  const auto ready = [&](uint32_t piece) {
    return IsReady(state.data, *report, piece) &&
           SequencesOf(policy, state.data, piece) > 0;
  };
  if (!report->trouble.empty())
    return data.pieces.empty() ||
           !AwaitedPieces(policy, state, soft, worker).empty();
  return IsCold(data) &&
         (data.pieces.empty() || !std::ranges::all_of(data.pieces, ready));
}

bool IsStarved(const Policy& policy, const State& state, const Soft& soft,
               const std::string& worker) {
  const TextReport* const report = TextReportOf(soft, worker);
  if (report == nullptr || report->trouble.empty() ||
      !LacksText(policy, state, soft, worker))
    return false;
  const LeasedData& data = state.workers.at(worker).data;
  return soft.workers.at(worker).data_wanted > data.end * policy.seq_len ||
         !LostShards(state.data, data, *report).empty();
}

bool MixtureIsChanging(const State& state) {
  const auto& accepted = state.settings.accepted;
  const auto weights = accepted.find("data.mixture");
  return weights != accepted.end() &&
         std::ranges::count(state.settings.in_force, *weights) == 0;
}

std::vector<TextShard> ShardsToHold(const DataState& data,
                                    const LeasedData& worker) {
  std::vector<TextShard> shards;
  std::set<uint32_t> listed(worker.pieces.begin(), worker.pieces.end());
  const auto add = [&](uint32_t piece) {
    const auto known = data.shards.find(piece);
    shards.push_back(known == data.shards.end() ? TextShard{piece}
                                                : known->second);
  };
  for (const DataGrant& grant : worker.grants) {
    for (const DataRange& range : grant.ranges) {
      if (listed.insert(range.file).second) add(range.file);
    }
  }
  std::ranges::for_each(worker.pieces, add);
  return shards;
}

}  // namespace diloco
