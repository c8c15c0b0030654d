#include "coordinator/remote/mirror.h"

#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/digest.h"
#include "common/security/credentials.h"
#include "coordinator/remote/manifest_cache.h"
#include "coordinator/remote/sealed.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/remote/stored_summary.h"
#include "coordinator/store/journal_format.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/partial_journal.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

// A running coordinator takes kLockName itself.
constexpr char kMirrorLock[] = "STORE.lock";
// The number of objects between syncs of the directory's journal and mark.
constexpr uint64_t kSyncEvery = 128;

uint32_t ChecksumOf(uint32_t type, absl::string_view payload) {
  std::string record;
  return AppendRecord(type, 0, payload, &record);
}

absl::StatusOr<v1::StoreMark> ReadMark(FileSystem* fs, const std::string& dir) {
  const std::string path = JoinPath(dir, kStoreMark);
  ASSIGN_OR_RETURN(const std::string bytes, ReadFile(fs, path));
  return Unseal<v1::StoreMark>(
      bytes, "this cache can be deleted whole, because " + path);
}

absl::Status WriteCached(FileSystem* fs, const std::string& dir,
                         const std::string& name, const std::string& content) {
  if (name.starts_with('/') || absl::StrContains("/" + name + "/", "/../"))
    return absl::DataLossError("the journal names a file outside the run: " +
                               Printable(name));
  const std::string path = JoinPath(dir, name);
  RETURN_IF_ERROR(fs->CreateDirs(DirName(path)));
  return name.starts_with("security/") ? WritePrivateFile(path, content)
                                       : WriteFileAtomic(fs, path, content);
}

}  // namespace

Mirror::Mirror(MirrorOptions options)
    : options_(std::move(options)),
      mark_(std::make_unique<v1::StoreMark>()),
      objects_(std::make_unique<JournalObjects>(*options_.bucket, options_.fs,
                                                options_.dir)) {}

Mirror::~Mirror() = default;

absl::StatusOr<std::unique_ptr<Mirror>> Mirror::Open(MirrorOptions options) {
  std::unique_ptr<Mirror> mirror(new Mirror(std::move(options)));
  FileSystem* const fs = mirror->options_.fs;
  const std::string& dir = mirror->options_.dir;
  RETURN_IF_ERROR(CheckMayCacheStore(fs, dir));
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  ASSIGN_OR_RETURN(mirror->lock_, fs->Lock(JoinPath(dir, kMirrorLock)));
  v1::StoreMark& mark = *mirror->mark_;
  if (fs->Exists(JoinPath(dir, kStoreMark))) {
    ASSIGN_OR_RETURN(mark, ReadMark(fs, dir));
  } else {
    mark.set_writer(mirror->options_.random_bytes(16));
  }
  mirror->writer_ = mark.writer();
  if (const auto& identify = mirror->options_.identify_lock) {
    mirror->writer_ =
        Sha256(mark.writer() + identify(JoinPath(dir, kMirrorLock))).ToBytes();
  }
  mirror->log_ = std::make_unique<StoreLog>(
      *mirror->objects_, mirror->options_.threads, mark.point());
  return mirror;
}

bool Mirror::HasRun() const { return files_.contains(kSettingsFile); }

absl::Status Mirror::SaveMark() {
  const StoreLocation& location = options_.location;
  mark_->set_url(location.url);
  mark_->set_endpoint(location.endpoint);
  mark_->set_addressing(location.addressing);
  mark_->set_region(location.region);
  mark_->set_credentials(location.credentials);
  mark_->set_takeover_ms(absl::ToInt64Milliseconds(location.takeover_after));
  return WriteFileAtomic(options_.fs, JoinPath(options_.dir, kStoreMark),
                         Seal(*mark_));
}

absl::Status Mirror::SaveProgress() {
  if (log_->size() < mark_->point().objects() + kSyncEvery)
    return absl::OkStatus();
  *mark_->mutable_point() = log_->end();
  return SaveMark();
}

absl::StatusOr<JournalSurvey> Mirror::Survey() const {
  if (!options_.of_coordinator) return objects_->Survey();
  absl::StatusOr<JournalSurvey> survey = objects_->Repair();
  if (!absl::IsAborted(survey.status())) return survey;
  return absl::DataLossError(
      absl::StrCat(survey.status().message(), ". ", options_.dir,
                   " has the lost records; use an empty state.dir"));
}

absl::StatusOr<bool> Mirror::Identify() {
  if (identified_) return true;
  Bucket& bucket = *options_.bucket;
  auto objects = objects_->Read(SingleObject(1), JournalObjects::kStore);
  if (absl::IsNotFound(objects.status())) {
    ASSIGN_OR_RETURN(JournalSurvey survey, objects_->Survey());
    // An empty prefix is left alone, because its user may have emptied it.
    if (options_.of_coordinator && survey.Gap().has_value()) {
      ASSIGN_OR_RETURN(survey, Survey());
    }
    RETURN_IF_ERROR(objects_->CheckNoGap(survey));
    const ObjectRange* const pack = survey.PackOf(1);
    if (survey.Last() > 0) {
      objects = objects_->Read(pack != nullptr ? *pack : SingleObject(1),
                               JournalObjects::kStore);
    }
  }
  if (!absl::IsNotFound(objects.status())) RETURN_IF_ERROR(objects.status());
  const std::string first =
      objects.ok() ? Sha256(objects->front()).ToBytes() : "";
  if (objects.ok()) {
    ASSIGN_OR_RETURN(
        const v1::JournalGroup group,
        DecodeGroup(objects->front(), bucket.name() + "/" + JournalObject(1)));
    if (!options_.run.empty() && group.run() != options_.run) {
      return absl::FailedPreconditionError(
          absl::StrCat(bucket.name(), " holds the run \"",
                       Printable(group.run()), "\", the run file names \"",
                       options_.run, "\"; give store.url another prefix"));
    }
  }
  if (!mark_->first().empty() && mark_->first() != first) {
    return absl::FailedPreconditionError(absl::StrCat(
        options_.dir, " is the cache of a run in ", mark_->url(), ", which ",
        bucket.name(),
        " does not hold; correct store.url, or use an empty state.dir"));
  }
  if (!objects.ok()) return false;
  mark_->set_first(first);
  RETURN_IF_ERROR(SaveMark());
  identified_ = true;
  return true;
}

absl::Status Mirror::OpenJournal() {
  const uint64_t read = log_->end().records();
  unconfirmed_.clear();
  const auto note = [&](const Journal::Record& record) {
    if (record.sequence > read)
      unconfirmed_[record.sequence] = ChecksumOf(record.type, record.payload);
    return absl::OkStatus();
  };
  const auto summary = LoadSummary(options_.fs, options_.dir);
  ASSIGN_OR_RETURN(
      std::unique_ptr<Journal> journal,
      Journal::Open(options_.fs, options_.dir, note, options_.segment_bytes,
                    summary.ok() ? summary->end : JournalPosition()));
  if (journal->last_sequence() < read)
    return absl::DataLossError("its journal has lost records");
  journal_ = std::move(journal);
  return absl::OkStatus();
}

absl::Status Mirror::StartJournal() {
  SummaryAtPoint start;
  if (options_.of_coordinator) {
    ASSIGN_OR_RETURN(start, ReadStoredSummary(*objects_, options_.threads,
                                              JournalObjects::kStore));
  }
  journal_.reset();
  open_segment_ = 1;
  log_ = std::make_unique<StoreLog>(*objects_, options_.threads, start.point);
  // After a crash in between, the journal is behind the mark and starts again.
  RETURN_IF_ERROR(RemoveJournal(options_.fs, options_.dir));
  *mark_->mutable_point() = start.point;
  RETURN_IF_ERROR(SaveMark());
  if (start.point.records() > 0) {
    RETURN_IF_ERROR(
        BeginJournalAfter(options_.fs, options_.dir, std::move(start.summary)));
  }
  return OpenJournal();
}

absl::Status Mirror::AddRecords(const v1::JournalGroup& group,
                                uint64_t& sequence) {
  for (const v1::JournalGroup::Entry& record : group.records()) {
    if (++sequence > journal_->last_sequence()) {
      journal_->Append(record.type(), record.payload());
    } else if (const auto local = unconfirmed_.extract(sequence);
               local &&
               local.mapped() != ChecksumOf(record.type(), record.payload())) {
      return absl::DataLossError(absl::StrCat(
          options_.bucket->name(), " lost the journal from record ", sequence,
          " on, and another coordinator continued without it. ", options_.dir,
          " has the lost records; use an empty state.dir"));
    }
  }
  return absl::OkStatus();
}

absl::Status Mirror::CopyRecords(bool quick) {
  RETURN_IF_ERROR(diverged_);
  if (journal_ == nullptr) {
    const absl::Status opened = OpenJournal();
    if (absl::IsDataLoss(opened)) {
      DILOCO_LOG(INFO) << "fetching the journal again, because the cache "
                          "cannot be used dir="
                       << options_.dir;
    } else {
      RETURN_IF_ERROR(opened);
    }
    if (!opened.ok() || journal_->last_sequence() == 0)
      RETURN_IF_ERROR(StartJournal());
  }
  uint64_t sequence = log_->end().records();
  for (uint64_t unsynced = 1;; ++unsynced) {
    const auto groups = log_->ReadMore(quick);
    const bool more = groups.ok() && !groups->empty();
    for (size_t i = 0; more && i < groups->size(); ++i) {
      diverged_ = AddRecords((*groups)[i], sequence);
      RETURN_IF_ERROR(diverged_);
    }
    if (!more || groups->size() > 1 || unsynced % kSyncEvery == 0) {
      const absl::Status committed = journal_->Commit();
      // Most failures are final for this object, so the next attempt reopens.
      if (!committed.ok()) journal_.reset();
      RETURN_IF_ERROR(committed);
    }
    RETURN_IF_ERROR(groups.status());
    if (!more) break;
    if (ShutdownRequested()) return absl::CancelledError("asked to stop");
  }
  if (journal_->last_sequence() == sequence) return SaveProgress();
  return absl::DataLossError(absl::StrCat(
      options_.bucket->name(), " has ", sequence, " journal records, but ",
      options_.dir, " has seen ", journal_->last_sequence(), "; restore ",
      JournalObject(log_->size() + 1),
      " from the bucket's versions or a copy"));
}

absl::Status Mirror::CopyFiles() {
  FileSystem* const fs = options_.fs;
  const v1::JournalPoint end = log_->end();
  for (const v1::StoredCopy& copy : end.files()) {
    if (!options_.with_secrets && copy.path().starts_with("security/"))
      continue;
    const auto known = files_.find(copy.path());
    const std::string path = JoinPath(options_.dir, copy.path());
    if (known != files_.end() && known->second == copy.sha256() &&
        (copy.sha256().empty() || !options_.of_coordinator || fs->Exists(path)))
      continue;
    const absl::StatusOr<std::string> local = ReadFile(fs, path);
    const std::string found = local.ok() ? Sha256(*local).ToBytes() : "";
    if (found != copy.sha256() && copy.sha256().empty()) {
      // Only a file that this mirror has written, whose path is thus checked.
      if (known != files_.end()) RETURN_IF_ERROR(fs->Remove(path));
    } else if (found != copy.sha256()) {
      const std::string key = CopyObject(copy.sha256(), copy.serial());
      const absl::StatusOr<std::string> content = options_.bucket->Read(key);
      if (!absl::IsNotFound(content.status()))
        RETURN_IF_ERROR(content.status());
      if (!content.ok() || Sha256(*content).ToBytes() != copy.sha256()) {
        return absl::DataLossError(
            absl::StrCat(options_.bucket->name(), "/", key, " is ",
                         content.ok() ? "damaged" : "missing", "; it holds ",
                         Printable(copy.path()),
                         ". Put it back, or write a backup to an empty prefix "
                         "with dilococtl restore"));
      }
      RETURN_IF_ERROR(WriteCached(fs, options_.dir, copy.path(), *content));
    }
    files_[copy.path()] = copy.sha256();
  }
  return absl::OkStatus();
}

absl::Status Mirror::CatchUp() {
  ASSIGN_OR_RETURN(const bool exists, Identify());
  if (!exists) return absl::OkStatus();
  ASSIGN_OR_RETURN(const JournalSurvey survey, Survey());
  RETURN_IF_ERROR(objects_->CheckNoGap(survey));
  if (survey.Last() < log_->size()) {
    return absl::DataLossError(absl::StrCat(
        options_.bucket->name(), " has lost the end of the journal, which ",
        options_.dir, " has seen; restore ", JournalObject(survey.Last() + 1),
        " and what follows from the bucket's versions or a copy"));
  }
  RETURN_IF_ERROR(CopyRecords(/*quick=*/false));
  while (true) {
    absl::Status status = CopyFiles();
    if (!absl::IsDataLoss(status)) return status;
    // The leader may have replaced that copy, and deleted it.
    const uint64_t before = log_->size();
    RETURN_IF_ERROR(CopyRecords(/*quick=*/false));
    if (log_->size() == before) return status;
  }
}

absl::Status Mirror::Glance() {
  if (journal_ == nullptr) return CatchUp();
  RETURN_IF_ERROR(CopyRecords(/*quick=*/true));
  const absl::Status status = CopyFiles();
  return absl::IsDataLoss(status) ? CatchUp() : status;
}

void Mirror::Summarise() {
  FileSystem* const fs = options_.fs;
  if (!fs->Exists(JoinPath(options_.dir, SegmentName(open_segment_ + 1))))
    return;
  // Recovery meets any error again, and reports it.
  const auto summary = SummariseJournal(fs, options_.dir, VersionStore());
  open_segment_ = summary.ok() ? summary->end.segment : open_segment_ + 1;
}

absl::Status Mirror::Adopt() {
  journal_.reset();
  // The claim may be the journal's first object.
  return Identify().status();
}

absl::Status Mirror::CopyManifests() {
  return CopyRetainedManifests(*options_.bucket, options_.threads, options_.fs,
                               options_.dir);
}

absl::StatusOr<std::optional<StoreLocation>> StoreOfStateDir(
    FileSystem* fs, const std::string& dir) {
  if (!fs->Exists(JoinPath(dir, kStoreMark))) return std::nullopt;
  ASSIGN_OR_RETURN(const v1::StoreMark mark, ReadMark(fs, dir));
  return StoreLocation{
      mark.url(),
      mark.endpoint(),
      mark.region(),
      mark.credentials(),
      absl::Milliseconds(mark.takeover_ms()),
      static_cast<StoreLocation::Addressing>(mark.addressing())};
}

}  // namespace diloco
