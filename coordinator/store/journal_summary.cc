#include "coordinator/store/journal_summary.h"

#include <algorithm>
#include <functional>
#include <optional>
#include <set>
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

// Recovery falls back by one snapshot, and the newest may not be pruned for
// yet.
constexpr int kSnapshotsToRefold = 3;
constexpr size_t kFactsBetweenDrops = 512;
// The number of stretches of the run that keep a point of the loss curve. A
// store rewrites its summary often, and so keeps fewer.
constexpr uint64_t kStoredStretches = 64;
constexpr uint64_t kLocalStretches = 1024;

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

// Adds records to a summary, and keeps it from growing with the run's age.
class Trimmer {
 public:
  Trimmer(FileSystem* fs, const std::string& dir, const VersionStore& versions,
          JournalSummary& summary)
      : fs_(fs),
        dir_(dir),
        versions_(versions),
        summary_(summary),
        from_(summary.end),
        kept_facts_(summary.facts.size()) {}

  absl::Status Add(const Journal::Record& record) {
    if (summary_.facts.size() >= 2 * kept_facts_ + kFactsBetweenDrops) Trim();
    return AddToSummary(record, summary_);
  }

  void Trim() {
    DropOldRounds(versions_, summary_);
    kept_facts_ = summary_.facts.size();
    // DropOldRounds has condensed the history of a store run.
    if (versions_.in_store() ||
        summary_.history.made.size() < 4 * kLocalStretches + kept_facts_)
      return;
    VersionIndex index;
    for (const Fact& fact : summary_.facts) index.Learn(fact);
    if (!rollbacks_.has_value()) rollbacks_ = ScanRollbacks();
    std::set<uint64_t> retained = *rollbacks_;
    for (const ModelVersion& model : index.Models())
      retained.insert(model.version);
    summary_.history.Condense(retained, kLocalStretches);
  }

 private:
  // A later record may roll back to a version whose files are gone by now.
  std::set<uint64_t> ScanRollbacks() const {
    const uint32_t type = EncodeFact(LineageStarted()).type;
    std::set<uint64_t> versions;
    const auto visit = [&](const Journal::Record& record) -> absl::Status {
      if (record.type != type) return absl::OkStatus();
      ASSIGN_OR_RETURN(const Fact fact, DecodeFact(type, record.payload));
      versions.insert(std::get<LineageStarted>(fact).version());
      return absl::OkStatus();
    };
    // The caller's own scan reports any damage.
    Journal::ScanFrom(fs_, dir_, from_, visit).IgnoreError();
    return versions;
  }

  FileSystem* const fs_;
  const std::string& dir_;
  const VersionStore& versions_;
  JournalSummary& summary_;
  const JournalPosition from_;
  size_t kept_facts_;
  std::optional<std::set<uint64_t>> rollbacks_;
};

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
  if (!in_store) return;
  std::erase_if(index.versions,
                [](const auto& entry) { return !entry.second.HasAnyFile(); });
  std::set<uint64_t> retained;
  for (const ModelVersion& model : index.Models())
    retained.insert(model.version);
  summary.history.Condense(retained, kStoredStretches);
}

absl::StatusOr<JournalSummary> SummariseJournal(FileSystem* fs,
                                                const std::string& dir,
                                                const VersionStore& versions) {
  JournalSummary summary = LoadSummary(fs, dir).value_or(JournalSummary{});
  const uint32_t first = summary.end.segment;
  Trimmer trimmer(fs, dir, versions, summary);
  const auto visit = std::bind_front(&Trimmer::Add, &trimmer);
  ASSIGN_OR_RETURN(summary.end,
                   Journal::ScanSealed(fs, dir, summary.end, visit));
  if (summary.end.segment == first) return summary;
  trimmer.Trim();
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
  const VersionStore versions(in_store ? nullptr : fs, dir);
  Trimmer trimmer(fs, dir, versions, summary);
  const auto visit = std::bind_front(&Trimmer::Add, &trimmer);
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
