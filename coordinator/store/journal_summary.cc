#include "coordinator/store/journal_summary.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/failing_jobs.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/journal_format.h"
#include "coordinator/store/state_dir.h"
#include "coordinator/store/summary_codec.h"

namespace diloco {
namespace {

constexpr char kSummaryFile[] = "journal.summary";
// Recovery falls back by one snapshot, and the newest may not be pruned for
// yet.
constexpr int kSnapshotsToRefold = 3;
constexpr size_t kFactsBetweenDrops = 512;

bool ConcernsVersions(const Fact& fact) {
  const auto* closed = std::get_if<RoundClosed>(&fact);
  return (closed != nullptr && !closed->IsVoid()) ||
         std::holds_alternative<VersionPublished>(fact) ||
         std::holds_alternative<SnapshotWritten>(fact) ||
         std::holds_alternative<RunCreated>(fact) ||
         std::holds_alternative<LineageStarted>(fact);
}

// The records that dropped files may leave the summary, so those that stay must
// no longer name the files.
void ForgetDroppedFiles(const VersionIndex& index, std::vector<Fact>& facts) {
  const auto forget = [&index](uint32_t fragment, uint64_t version, auto& of) {
    const auto found = index.versions.find({fragment, version});
    const VersionEntry kept =
        found == index.versions.end() ? VersionEntry{} : found->second;
    if (kept.theta_image.bytes == 0)
      of.theta_image = of.momentum_image = FileRef{};
    return kept;
  };
  for (Fact& fact : facts) {
    if (auto* made = std::get_if<VersionPublished>(&fact)) {
      if (forget(made->fragment, made->version, *made).blob.bytes == 0)
        made->blob = {};
      if (made->dropped.has_value()) made->dropped.emplace();
    } else if (auto* created = std::get_if<RunCreated>(&fact)) {
      for (uint32_t f = 0; f < created->fragments.size(); ++f)
        forget(f, 0, created->fragments[f]);
    } else if (auto* lineage = std::get_if<LineageStarted>(&fact)) {
      for (uint32_t f = 0; f < lineage->fragments.size(); ++f)
        forget(f, lineage->fragments[f].version, lineage->fragments[f]);
    }
  }
}

}  // namespace

absl::StatusOr<JournalSummary> LoadSummary(FileSystem* fs,
                                           const std::string& dir) {
  ASSIGN_OR_RETURN(const std::string bytes,
                   ReadFile(fs, JoinPath(dir, kSummaryFile)));
  ASSIGN_OR_RETURN(JournalSummary summary, DecodeSummary(bytes));
  // The next segment's header has a checksum of all records before it.
  const JournalPosition& end = summary.end;
  ASSIGN_OR_RETURN(const auto segment,
                   fs->OpenForRead(JoinPath(dir, SegmentName(end.segment))));
  std::string header(kSegmentHeaderBytes, '\0');
  RETURN_IF_ERROR(segment->ReadAt(0, absl::MakeSpan(header)));
  if (header !=
      EncodeSegmentHeader({end.segment, end.records + 1, end.chain})) {
    return absl::DataLossError("the summary of another journal");
  }
  // Cheap to notice. Finding damage inside them is left to `dilococtl verify`.
  for (uint32_t number = 1; number < end.segment; ++number) {
    ASSIGN_OR_RETURN(const auto sealed,
                     fs->OpenForRead(JoinPath(dir, SegmentName(number))));
    RETURN_IF_ERROR(sealed->ReadAt(0, absl::MakeSpan(header)));
  }
  return summary;
}

absl::Status SaveSummary(FileSystem* fs, const std::string& dir,
                         const JournalSummary& summary) {
  return WriteFileAtomic(fs, JoinPath(dir, kSummaryFile),
                         EncodeSummary(summary));
}

absl::Status AddToSummary(const Journal::Record& record,
                          JournalSummary& summary) {
  ASSIGN_OR_RETURN(Fact fact, DecodeFact(record.type, record.payload));
  RETURN_IF_ERROR(Evolve(summary.state, fact));
  LearnKnownFiles(fact, summary.known_files);
  summary.history.Learn(fact, summary.state);
  if (auto* published = std::get_if<VersionPublished>(&fact))
    published->model_version = ThetaVersion(summary.state);
  if (ConcernsVersions(fact)) summary.facts.push_back(std::move(fact));
  return absl::OkStatus();
}

// Walks back from the newest. A round's close and a later snapshot share the
// fate of their version.
void DropOldRounds(const VersionStore& versions, JournalSummary& summary) {
  std::vector<Fact>& facts = summary.facts;
  struct Walk {
    int snapshots = 0;
    bool keep = true;
    // Whether a kept snapshot belongs to the next version that the walk meets.
    bool later_snapshot = false;
  };
  // What a store run retains follows from the records alone.
  VersionIndex index;
  for (const Fact& fact : facts) index.Learn(fact);
  const bool in_store = versions.in_store() || !index.exact.empty();
  if (in_store) ForgetDroppedFiles(index, facts);
  const auto needed = [&](const Walk& walk, const auto& of) {
    return walk.snapshots < kSnapshotsToRefold ||
           (in_store ? index.versions[{of.fragment, of.version}].HasAnyFile()
                     : versions.HasAnyFile(of.fragment, of.version));
  };
  std::map<uint32_t, Walk> fragments;
  std::vector<Fact> kept;
  for (auto fact = facts.rbegin(); fact != facts.rend(); ++fact) {
    if (const auto* version = std::get_if<VersionPublished>(&*fact)) {
      Walk& walk = fragments[version->fragment];
      walk.keep =
          std::exchange(walk.later_snapshot, false) || needed(walk, *version);
      walk.snapshots += in_store || version->theta_image.bytes > 0;
      if (!walk.keep) continue;
    } else if (const auto* written = std::get_if<SnapshotWritten>(&*fact)) {
      Walk& walk = fragments[written->fragment];
      walk.later_snapshot = needed(walk, *written);
      ++walk.snapshots;
      if (!walk.later_snapshot) continue;
    } else if (const auto* closed = std::get_if<RoundClosed>(&*fact)) {
      if (!fragments[closed->fragment].keep) continue;
    }
    kept.push_back(std::move(*fact));
  }
  std::reverse(kept.begin(), kept.end());
  facts = std::move(kept);
  // A local run's files tell nothing of the time at which the summary ends, and
  // a later record may roll back to a version that is gone by now.
  if (!in_store) return;
  std::erase_if(index.versions,
                [](const auto& entry) { return !entry.second.HasAnyFile(); });
  std::set<uint64_t> retained;
  for (const ModelVersion& model : index.Models())
    retained.insert(model.version);
  summary.history.Condense(retained);
}

absl::StatusOr<JournalSummary> SummariseJournal(FileSystem* fs,
                                                const std::string& dir,
                                                const VersionStore& versions) {
  JournalSummary summary = LoadSummary(fs, dir).value_or(JournalSummary{});
  const uint32_t first = summary.end.segment;
  uint32_t segment = first;
  const auto visit = [&](const Journal::Record& record) -> absl::Status {
    if (std::exchange(segment, record.segment) != record.segment) {
      DropOldRounds(versions, summary);
    }
    return AddToSummary(record, summary);
  };
  ASSIGN_OR_RETURN(summary.end,
                   Journal::ScanSealed(fs, dir, summary.end, visit));
  if (summary.end.segment == first) return summary;
  DropOldRounds(versions, summary);
  const absl::Status stored = SaveSummary(fs, dir, summary);
  NoteJob("store the journal's summary", stored);
  if (!stored.ok()) {
    DILOCO_LOG(WARNING) << "failed to store the journal's summary; a restart "
                           "will take longer error=\""
                        << stored.message() << "\"";
  }
  return summary;
}

absl::StatusOr<JournalSummary> SummariseWholeJournal(FileSystem* fs,
                                                     const std::string& dir) {
  JournalSummary summary = LoadSummary(fs, dir).value_or(JournalSummary{});
  // A new mirror of a store has no summary to begin with.
  const bool in_store =
      fs->Exists(JoinPath(dir, kStoreMark)) || IsStoreBackup(fs, dir);
  size_t drop_at = 2 * summary.facts.size() + kFactsBetweenDrops;
  const auto visit = [&](const Journal::Record& record) {
    if (in_store && summary.facts.size() >= drop_at) {
      DropOldRounds(VersionStore(), summary);
      drop_at = 2 * summary.facts.size() + kFactsBetweenDrops;
    }
    return AddToSummary(record, summary);
  };
  ASSIGN_OR_RETURN(const Journal::Scanned scanned,
                   Journal::ScanFrom(fs, dir, summary.end, visit));
  if (scanned.records > 0) return summary;
  return absl::DataLossError(absl::StrCat(
      "the journal in ", dir,
      " has no record: the run was never created, or the journal is lost"));
}

void LearnKnownFiles(const Fact& fact,
                     std::map<uint32_t, KnownFiles>& known_files) {
  if (const auto* opened = std::get_if<RoundOpened>(&fact)) {
    known_files[opened->fragment].round = opened->round;
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    // A rollback leaves the files of versions that it undid. A fold has its
    // files on disk before the journal tells of it.
    uint64_t& version = known_files[published->fragment].version;
    version = std::max(version, published->version + 1);
  } else if (const auto* created = std::get_if<RunCreated>(&fact)) {
    for (uint32_t f = 0; f < created->fragments.size(); ++f) {
      known_files[f].version = 1;
    }
  }
}

}  // namespace diloco
