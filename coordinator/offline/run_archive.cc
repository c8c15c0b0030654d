#include "coordinator/offline/run_archive.h"

#include <algorithm>
#include <utility>
#include <variant>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/history/round_joiner.h"
#include "coordinator/store/deletion_marks.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr size_t kRoundsBetweenForgetting = 256;

}  // namespace

RunArchive::RunArchive(FileSystem* fs, std::string dir)
    : fs_(fs),
      dir_(std::move(dir)),
      versions_(fs, dir_),
      spools_(fs, JoinPath(dir_, kSpoolDir)) {}

absl::StatusOr<std::unique_ptr<RunArchive>> RunArchive::Read(FileSystem* fs,
                                                             std::string dir) {
  return ReadWith(&Journal::Scan, fs, std::move(dir));
}

absl::StatusOr<std::unique_ptr<RunArchive>> RunArchive::ReadAllRounds(
    FileSystem* fs, std::string dir) {
  return ReadWith(&Journal::Scan, fs, std::move(dir), /*all_rounds=*/true);
}

absl::StatusOr<std::unique_ptr<RunArchive>> RunArchive::ReadToDamage(
    FileSystem* fs, std::string dir) {
  return ReadWith(&Journal::ScanGood, fs, std::move(dir));
}

absl::StatusOr<std::unique_ptr<RunArchive>> RunArchive::ReadWith(
    decltype(&Journal::Scan) scan, FileSystem* fs, std::string dir,
    bool all_rounds) {
  std::unique_ptr<RunArchive> archive(new RunArchive(fs, std::move(dir)));
  archive->all_rounds_ = all_rounds;
  ASSIGN_OR_RETURN(archive->journal_,
                   scan(fs, archive->dir_, [&](const Journal::Record& record) {
                     archive->tail_.MovePast(record);
                     return archive->Take(record);
                   }));
  if (archive->journal_.records == 0) {
    return absl::DataLossError(
        absl::StrCat("the journal in ", archive->dir_,
                     " has no record: the run was never created, or the "
                     "journal is lost"));
  }
  archive->ForgetDeleted();
  archive->ApplyDeletionMarks();
  return archive;
}

void RunArchive::ApplyDeletionMarks() {
  for (const KeptModel& deleted :
       DeletionMarks(fs_, dir_).Among(state_.kept.All()))
    state_.kept.Apply({deleted.model, 0, kKeptForAnyReason, ""});
}

absl::Status RunArchive::ReadMore() {
  RETURN_IF_ERROR(
      tail_.ReadMore(fs_, dir_, std::bind_front(&RunArchive::Take, this)));
  ApplyDeletionMarks();
  return absl::OkStatus();
}

absl::Status RunArchive::ForEachFact(
    const std::function<void(const Fact&)>& visit) const {
  const auto take = [&](const Journal::Record& record) -> absl::Status {
    if (record.sequence > state_.revision) return absl::OkStatus();
    ASSIGN_OR_RETURN(const Fact fact, DecodeFact(record.type, record.payload));
    visit(fact);
    return absl::OkStatus();
  };
  return Journal::Scan(fs_, dir_, take).status();
}

absl::StatusOr<RunArchive::SiteCurves> RunArchive::ReadSiteCurves() const {
  SiteCurves curves;
  if (!has_site_losses_) return curves;
  RETURN_IF_ERROR(ForEachFact([&curves](const Fact& fact) {
    if (const auto* site = std::get_if<SiteEvaluated>(&fact)) {
      curves[site->worker][site->version] = site->loss();
    } else if (const auto* lineage = std::get_if<LineageStarted>(&fact)) {
      for (auto& [name, curve] : curves)
        curve.erase(curve.upper_bound(lineage->version()), curve.end());
    }
  }));
  return curves;
}

absl::Status RunArchive::ForEachRound(
    const std::function<void(const RoundRecord&)>& visit,
    bool each_part) const {
  RoundJoiner joiner(
      {visit, std::bind_front(&RunArchive::IsUndone, this), each_part});
  if (all_rounds_) {
    joiner.Add(created_);
    for (const RoundRecord& round : rounds_) joiner.AddRecorded(round);
  } else {
    RETURN_IF_ERROR(ForEachFact([&](const Fact& fact) { joiner.Add(fact); }));
  }
  joiner.Finish();
  return absl::OkStatus();
}

absl::StatusOr<std::vector<LedgerBalance>> RunArchive::ForEachWindow(
    const std::function<void(const LedgerWindow&)>& visit) const {
  Ledger ledger(
      [this](const VersionPublished& version) { return IsUndone(version); },
      visit);
  RETURN_IF_ERROR(
      ForEachFact([&ledger](const Fact& fact) { ledger.Add(fact); }));
  std::ranges::for_each(ledger.windows(), visit);
  std::vector<LedgerBalance> balances;
  for (uint32_t f = 0; f < state_.fragments.size(); ++f)
    balances.push_back(ledger.Balance(f, state_.fragments[f]));
  return balances;
}

bool RunArchive::IsUndone(const VersionPublished& published) const {
  return std::ranges::any_of(restarts_, [&published](const auto& fragments) {
    const Restart& restart = fragments[published.fragment];
    return published.round <= restart.last_round &&
           published.version > restart.version;
  });
}

void RunArchive::ForgetDeleted() {
  if (all_rounds_) return;
  // The cache of a store need not have a file for each that the store retains.
  versions_.ForgetDeleted(
      /*ask_disk=*/!fs_->Exists(JoinPath(dir_, kStoreMark)) &&
      !IsStoreBackup(fs_, dir_));
  std::erase_if(rounds_, [this](const RoundRecord& round) {
    const uint32_t fragment = round.opened.fragment;
    return round.HasEnded() &&
           !spools_.HasRound(fragment, round.opened.round) &&
           !(round.published.has_value() &&
             FilesOf(fragment, round.published->version).round ==
                 round.opened.round);
  });
  by_round_.clear();
  for (size_t i = 0; i < rounds_.size(); ++i)
    by_round_[{rounds_[i].opened.fragment, rounds_[i].opened.round}] = i;
  forget_at_ = 2 * rounds_.size() + kRoundsBetweenForgetting;
}

RoundRecord* RunArchive::Find(uint32_t fragment, uint64_t round) {
  const auto it = by_round_.find({fragment, round});
  return it == by_round_.end() ? nullptr : &rounds_[it->second];
}

absl::Status RunArchive::Take(const Journal::Record& record) {
  ASSIGN_OR_RETURN(const Fact fact, DecodeFact(record.type, record.payload));
  RETURN_IF_ERROR(Learn(fact));
  versions_.Learn(fact);
  LearnKnownFiles(fact, known_files_);
  if (const auto* epoch = std::get_if<EpochStarted>(&fact))
    keep_free_bytes_ = epoch->keep_free_bytes;
  history_.Learn(fact, state_);
  history_.made.clear();  // Only an export needs these.
  if (rounds_.size() >= forget_at_) ForgetDeleted();
  return absl::OkStatus();
}

absl::Status RunArchive::Learn(const Fact& fact) {
  RETURN_IF_ERROR(Evolve(state_, fact));
  // Evolve has checked that each belongs to a round that is open or folding.
  if (const auto* created = std::get_if<RunCreated>(&fact)) {
    created_ = *created;
  } else if (const auto* continued = std::get_if<RunContinued>(&fact)) {
    continued_ = *continued;
  } else if (const auto* eval = std::get_if<EvalOpened>(&fact)) {
    for (const EvalOpened::Slice& slice : eval->slices) {
      if (!slice.set.empty()) eval_sets_.insert(slice.set);
    }
  } else if (std::holds_alternative<SiteEvaluated>(fact)) {
    has_site_losses_ = true;
  } else if (const auto* opened = std::get_if<RoundOpened>(&fact)) {
    by_round_[{opened->fragment, opened->round}] = rounds_.size();
    rounds_.emplace_back().settings.swap(settings_);
  } else if (std::holds_alternative<EpochStarted>(fact) ||
             std::holds_alternative<UpdateWithdrawn>(fact)) {
    for (uint32_t f = 0; f < state_.fragments.size(); ++f) {
      if (const std::optional<OpenRound>& open = state_.fragments[f].open)
        Find(f, open->round)->Add(fact);
    }
  } else if (const auto* joined = std::get_if<WorkerJoined>(&fact)) {
    if (joined->fresh && all_rounds_) {
      Start& start = starts_.emplace_back();
      start.worker = joined->worker;
      start.data_end = state_.workers[joined->worker].data_end;
      for (const FragmentState& fragment : state_.fragments)
        start.versions.push_back(fragment.version);
    }
  } else if (const auto* changed = std::get_if<SettingsChanged>(&fact)) {
    settings_.push_back(*changed);
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    RoundRecord& round = *Find(published->fragment, published->round);
    round.theta_version = ThetaVersion(state_);
    round.folded_tokens = state_.fragments[published->fragment].folded_tokens;
    round.undone_rounds = state_.fragments[published->fragment].undone_rounds;
  } else if (std::holds_alternative<LineageStarted>(fact)) {
    std::vector<Restart>& restart = restarts_.emplace_back();
    for (const FragmentState& fragment : state_.fragments)
      restart.push_back({fragment.version, fragment.last_round});
    for (RoundRecord& round : rounds_) {
      round.undone = round.published.has_value()
                         ? IsUndone(*round.published)
                         : round.undone || !round.HasEnded();
    }
  }
  std::visit(
      [&]<typename Kind>(const Kind& of) {
        if constexpr (OfOneRound<Kind>) Find(of.fragment, of.round)->Add(fact);
      },
      fact);
  return absl::OkStatus();
}

const RoundRecord* RunArchive::RoundOfVersion(uint32_t fragment,
                                              uint64_t version) const {
  const std::optional<uint64_t> round = FilesOf(fragment, version).round;
  return round.has_value() ? &rounds_[by_round_.at({fragment, *round})]
                           : nullptr;
}

std::optional<Digest> RunArchive::DigestOf(uint32_t fragment,
                                           uint64_t version) const {
  const Digest digest = FilesOf(fragment, version).digest;
  if (digest == Digest{}) return std::nullopt;
  return digest;
}

LineageStarted::Fragment RunArchive::BeginningAt(uint32_t fragment,
                                                 uint64_t version) const {
  const VersionEntry files = FilesOf(fragment, version);
  LineageStarted::Fragment begin = {version, files.digest, files.theta_image,
                                    files.momentum_image};
  begin.momentum_length = created_.fragments[fragment].momentum_length;
  uint64_t scheduled = 0;  // The version's round on the outer schedule.
  if (const RoundRecord* const round = RoundOfVersion(fragment, version)) {
    begin.folded_tokens = round->folded_tokens;
    begin.momentum_length = round->closed->momentum_length;
    scheduled = round->opened.round - round->undone_rounds;
  } else if (continued_.has_value()) {
    const RunContinued::Fragment& first = continued_->fragments[fragment];
    begin.folded_tokens = first.folded_tokens;
    scheduled = first.round - first.undone_rounds;
  }
  begin.undone_rounds = state_.fragments[fragment].last_round - scheduled;
  return begin;
}

}  // namespace diloco
