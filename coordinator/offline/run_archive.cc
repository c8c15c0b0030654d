#include "coordinator/offline/run_archive.h"

#include <utility>
#include <variant>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/state_dir.h"

namespace diloco {

RunArchive::RunArchive(FileSystem* fs, std::string dir)
    : fs_(fs),
      dir_(std::move(dir)),
      versions_(fs, dir_),
      spools_(fs, JoinPath(dir_, kSpoolDir)) {}

absl::StatusOr<std::unique_ptr<RunArchive>> RunArchive::Read(FileSystem* fs,
                                                             std::string dir) {
  return ReadWith(&Journal::Scan, fs, std::move(dir));
}

absl::StatusOr<std::unique_ptr<RunArchive>> RunArchive::ReadToDamage(
    FileSystem* fs, std::string dir) {
  return ReadWith(&Journal::ScanGood, fs, std::move(dir));
}

absl::StatusOr<std::unique_ptr<RunArchive>> RunArchive::ReadWith(
    decltype(&Journal::Scan) scan, FileSystem* fs, std::string dir) {
  std::unique_ptr<RunArchive> archive(new RunArchive(fs, std::move(dir)));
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
  return archive;
}

absl::Status RunArchive::ReadMore() {
  return tail_.ReadMore(fs_, dir_, [this](const Journal::Record& record) {
    return Take(record);
  });
}

RoundRecord* RunArchive::Find(uint32_t fragment, uint64_t round) {
  const auto it = by_round_.find({fragment, round});
  return it == by_round_.end() ? nullptr : &rounds_[it->second];
}

absl::Status RunArchive::Take(const Journal::Record& record) {
  ASSIGN_OR_RETURN(const Fact fact, DecodeFact(record.type, record.payload));
  RETURN_IF_ERROR(Evolve(state_, fact));
  ledger_.Add(fact);
  versions_.Learn(fact);
  history_.Learn(fact, state_);
  // Evolve has checked that each belongs to a round that is open or folding.
  if (const auto* created = std::get_if<RunCreated>(&fact)) {
    created_ = *created;
  } else if (const auto* continued = std::get_if<RunContinued>(&fact)) {
    continued_ = *continued;
  } else if (const auto* eval = std::get_if<EvalOpened>(&fact)) {
    for (const EvalOpened::Slice& slice : eval->slices) {
      if (!slice.set.empty()) eval_sets_.insert(slice.set);
    }
  } else if (const auto* opened = std::get_if<RoundOpened>(&fact)) {
    by_round_[{opened->fragment, opened->round}] = rounds_.size();
    rounds_.emplace_back().opened = *opened;
    rounds_.back().settings.swap(settings_);
  } else if (std::holds_alternative<EpochStarted>(fact)) {
    for (const FragmentState& fragment : state_.fragments) {
      if (!fragment.open.has_value()) continue;
      const auto f = static_cast<uint32_t>(&fragment - state_.fragments.data());
      Find(f, fragment.open->round)->restarted = true;
    }
  } else if (const auto* joined = std::get_if<WorkerJoined>(&fact)) {
    if (joined->fresh) {
      starts_.push_back({joined->worker,
                         state_.workers[joined->worker].data_end,
                         VersionsAt(ThetaVersion(state_))});
    }
  } else if (const auto* changed = std::get_if<SettingsChanged>(&fact)) {
    settings_.push_back(*changed);
  } else if (const auto* extended = std::get_if<RoundExtended>(&fact)) {
    Find(extended->fragment, extended->round)->extended.push_back(*extended);
  } else if (const auto* added = std::get_if<LeaseAdded>(&fact)) {
    Find(added->fragment, added->round)->late.push_back(*added);
  } else if (const auto* update = std::get_if<UpdateCommitted>(&fact)) {
    UpdateCommitted& kept =
        Find(update->fragment, update->round)->updates[update->worker];
    kept = *update;
    kept.sketch = {};  // The larger part of a record, and of use to no reader.
  } else if (const auto* refused = std::get_if<UpdateRefused>(&fact)) {
    Find(refused->fragment, refused->round)->refused.push_back(*refused);
  } else if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    Find(closed->fragment, closed->round)->closed = *closed;
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    RoundRecord& round = *Find(published->fragment, published->round);
    round.published = *published;
    round.theta_version = ThetaVersion(state_);
    round.folded_tokens = state_.fragments[published->fragment].folded_tokens;
  } else if (const auto* lineage = std::get_if<LineageStarted>(&fact)) {
    for (uint32_t f = 0; f < lineage->fragments.size(); ++f) {
      const LineageStarted::Fragment& begin = lineage->fragments[f];
      for (RoundRecord& round : rounds_) {
        if (round.opened.fragment != f) continue;
        const bool kept =
            round.published.has_value()
                ? round.published->version <= begin.version
                : round.closed.has_value() && round.closed->members.empty();
        if (!kept) round.undone = true;
      }
    }
  }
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

absl::StatusOr<std::vector<uint64_t>> RunArchive::VersionsWith(
    uint32_t fragment, uint64_t version) const {
  for (const auto& [theta_version, versions] : history_.versions_at) {
    if (fragment < versions.size() && versions[fragment] == version) {
      return versions;
    }
  }
  return absl::NotFoundError(absl::StrCat("version ", version, " of fragment ",
                                          fragment, " is not in ", dir_));
}

uint64_t RunArchive::FoldedTokensAt(uint32_t fragment, uint64_t version) const {
  const RoundRecord* const round = RoundOfVersion(fragment, version);
  if (round != nullptr) return round->folded_tokens;
  return continued_.has_value() ? continued_->fragments[fragment].folded_tokens
                                : 0;
}

}  // namespace diloco
