#include "coordinator/offline/in_store/store_backup.h"

#include <algorithm>
#include <memory>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "common/base/concurrently.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/digest.h"
#include "common/io/path.h"
#include "common/io/remove_tree.h"
#include "coordinator/offline/copy.h"
#include "coordinator/offline/in_store/directory_bucket.h"
#include "coordinator/offline/in_store/store_archive.h"
#include "coordinator/offline/in_store/store_verify.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/offline/run_room.h"
#include "coordinator/remote/retention.h"
#include "coordinator/remote/store_log.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr int kStoreBackupAttempts = 5;
// A restore commits the journal's records in groups of about this size.
constexpr uint64_t kRestoreGroupBytes = 2 << 20;

// Copies the files of versions from one bucket to another.
class PartCopy {
 public:
  // `patient` is null, or the leadership of `to`, whose outages are waited out.
  PartCopy(Bucket& from, Bucket& to, Leadership* patient,
           std::function<void(uint64_t)> progress)
      : from_(from),
        to_(to),
        patient_(patient),
        progress_(std::move(progress)) {}

  // The manifest comes last, so that a file is whole if it has one.
  absl::Status Copy(const VersionPart& part, const SliceManifest& manifest) {
    RETURN_IF_ERROR(Concurrently(
        Threads::Real(), manifest.slices.size(), kParallelObjects,
        [&](size_t i) -> absl::Status {
          ASSIGN_OR_RETURN(
              const std::string bytes,
              FetchSlice(from_.client(), manifest.Link(from_, i), nullptr));
          return Write(
              SliceObject(manifest.directory, i, manifest.slices[i].attempt),
              bytes);
        }));
    return Write(part.ManifestKey(), manifest.Encode());
  }

 private:
  absl::Status Write(const std::string& key, const std::string& bytes) {
    const auto create = [&] { return to_.CreateOrCompare(key, bytes); };
    RETURN_IF_ERROR(patient_ == nullptr ? create()
                                        : patient_->Patiently(create));
    MutexLock lock(&mu_);
    progress_(bytes_ += bytes.size());
    return absl::OkStatus();
  }

  Bucket& from_;
  Bucket& to_;
  Leadership* const patient_;
  const std::function<void(uint64_t)> progress_;
  Mutex mu_;
  uint64_t bytes_ ABSL_GUARDED_BY(mu_) = 0;
};

absl::Status CopyPrunedMarks(Bucket& from, Bucket& to) {
  ASSIGN_OR_RETURN(const Bucket::Page marks, from.List(kPrunedObjects));
  for (const std::string& mark : marks) {
    ASSIGN_OR_RETURN(const std::string text, from.Read(mark));
    RETURN_IF_ERROR(to.CreateOrCompare(mark, text));
  }
  return absl::OkStatus();
}

// Returns the damaged files that were left out, or ABORTED if retention has
// deleted a snapshot that was the newest.
absl::StatusOr<std::vector<RunCopy::LeftOut>> DownloadVersions(
    Mirror& mirror, const RunArchive& archive, const std::string& dir,
    const std::function<void(uint64_t)>& progress) {
  FileSystem* const fs = archive.fs();
  Bucket& bucket = *mirror.options().bucket;
  DirectoryBucket objects(fs, JoinPath(dir, kBackupObjects));
  PartCopy copy(bucket, objects, nullptr, progress);
  ASSIGN_OR_RETURN(const StoreArchive stored,
                   StoreArchive::Read(archive, bucket));
  std::vector<VersionPart> parts = stored.Parts();
  uint64_t bytes = 0;
  for (const VersionPart& part : parts) {
    const VersionEntry entry = archive.FilesOf(part.fragment, part.version);
    bytes += FileOfKind(entry, part.kind).bytes;
  }
  RETURN_IF_ERROR(CheckRoomToWrite(fs, dir, bytes, RoomOfRun(archive)));
  // The run deletes the newest snapshot soonest, and then those that the losses
  // select.
  std::stable_partition(parts.begin(), parts.end(), [&](const auto& part) {
    return std::ranges::any_of(
        archive.state().kept.moving, [&](const auto& kept) {
          return kept.second.model.fragments[part.fragment] == part.version;
        });
  });
  std::stable_partition(parts.begin(), parts.end(), [&](const auto& part) {
    return stored.IsOfNewestSnapshot(part);
  });
  const auto download = [&](const VersionPart& part) -> absl::Status {
    ASSIGN_OR_RETURN(const SliceManifest manifest, stored.Manifest(part));
    RETURN_IF_ERROR(copy.Copy(part, manifest));
    // The tools that read a mirror then read the backup too.
    return SaveManifest(objects, fs, dir, part, manifest);
  };
  std::vector<RunCopy::LeftOut> left_out;
  for (const VersionPart& part : parts) {
    absl::Status status = download(part);
    if (status.ok()) continue;
    if (!absl::IsNotFound(status) && !absl::IsDataLoss(status)) return status;
    const bool deleted = absl::IsNotFound(status) && stored.IsGone(part);
    if (stored.IsOfNewestSnapshot(part)) {
      if (!deleted) return status;
      ASSIGN_OR_RETURN(const bool live, HasAdvanced(mirror, archive));
      if (!live) return status;
      return absl::AbortedError(
          "the run deletes its versions faster than they can be copied; pause "
          "it for the backup, or raise keep.last");
    }
    if (!deleted) {
      left_out.push_back(
          {part.fragment, part.version, std::string(status.message())});
    }
    RemoveTree(fs, objects.ReadUrl(part.Directory()));
  }
  RETURN_IF_ERROR(CopyPrunedMarks(bucket, objects));
  ASSIGN_OR_RETURN(const auto unlisted, stored.SnapshotsWithoutManifest());
  for (const auto& [key, has_slices] : unlisted) {
    if (has_slices) left_out.push_back({key.first, key.second, kNoManifest});
  }
  return left_out;
}

// Lists every file but the objects, as sha256sum does, and counts all of them.
absl::Status WriteChecksums(FileSystem* fs, const std::string& dir,
                            RunCopy& copy) {
  DirectoryBucket files(fs, dir);
  ASSIGN_OR_RETURN(const Bucket::Page names, files.List(""));
  std::string sums;
  for (const std::string& name : names) {
    ASSIGN_OR_RETURN(const auto file, fs->OpenForRead(JoinPath(dir, name)));
    ASSIGN_OR_RETURN(const uint64_t size, file->Size());
    copy.bytes += size;
    if (name.starts_with(absl::StrCat(kBackupObjects, "/"))) continue;
    ASSIGN_OR_RETURN(const std::string content, files.Read(name));
    absl::StrAppend(&sums, Sha256(content).ToHex(), "  ", name, "\n");
  }
  copy.files = names.size() + 1;
  copy.bytes += sums.size();
  return WriteFileAtomic(fs, JoinPath(dir, kBackupChecksums), sums);
}

// Returns the number of files that were checked.
absl::StatusOr<size_t> CheckChecksums(FileSystem* fs, const std::string& dir) {
  const std::string list = JoinPath(dir, kBackupChecksums);
  ASSIGN_OR_RETURN(const std::string sums, ReadFile(fs, list));
  const std::vector<std::string> lines =
      absl::StrSplit(sums, '\n', absl::SkipEmpty());
  if (lines.empty()) return absl::DataLossError(list + " is empty");
  DirectoryBucket files(fs, dir);
  for (const std::string& line : lines) {
    const std::pair<std::string, std::string> entry =
        absl::StrSplit(line, absl::MaxSplits("  ", 1));
    if (entry.second.empty()) return absl::DataLossError(list + " is damaged");
    ASSIGN_OR_RETURN(const std::string content, files.Read(entry.second));
    if (Sha256(content).ToHex() != entry.first) {
      return absl::DataLossError(
          absl::StrCat(JoinPath(dir, Printable(entry.second)),
                       " does not match its line in ", kBackupChecksums));
    }
  }
  return lines.size();
}

// Returns DATA_LOSS with the first problem.
absl::Status CheckStoreBackup(FileSystem* fs, const std::string& backup) {
  absl::Status problem;
  RETURN_IF_ERROR(VerifyStoreBackup(fs, backup, [&](const Finding& finding) {
                    if (finding.kind == Finding::Kind::kProblem)
                      problem.Update(absl::DataLossError(finding.text));
                  }).status());
  return problem;
}

absl::StatusOr<RunCopy> WriteStoreBackup(
    Mirror& mirror, const std::string& dir, bool last_attempt,
    const std::function<void(uint64_t)>& progress) {
  const MirrorOptions& options = mirror.options();
  FileSystem* const fs = options.fs;
  RETURN_IF_ERROR(mirror.CatchUp());
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, options.dir));
  TreeCopy copy(fs, options.dir, dir, [](uint64_t) {});
  RETURN_IF_ERROR(copy.Write(
      kBackupMark,
      absl::StrCat("A backup of ", options.bucket->name(),
                   ": dilococtl restore --config writes it to a store.\n")));
  RETURN_IF_ERROR(CopyJournal(*archive, copy));
  RETURN_IF_ERROR(CopyInputs(fs, options.dir, copy));
  RETURN_IF_ERROR(copy.Sync());
  RETURN_IF_ERROR(BackUpAccess(fs, options.dir, dir));
  RunCopy result;
  ASSIGN_OR_RETURN(result.left_out,
                   DownloadVersions(mirror, *archive, dir, progress));
  DirectoryBucket objects(fs, JoinPath(dir, kBackupObjects));
  ASSIGN_OR_RETURN(const StoreArchive copied,
                   StoreArchive::Read(*archive, objects));
  ASSIGN_OR_RETURN(result.missing,
                   LostModels(archive->state(), copied.Snapshots(), objects));
  if (!result.missing.empty() && !last_attempt && mirror.CatchUp().ok() &&
      !AreStillPromised(fs, options.dir, result.missing))
    return absl::AbortedError("a kept version was replaced meanwhile");
  result.records = archive->journal().records;
  result.version = archive->state().newest.version;
  RETURN_IF_ERROR(WriteChecksums(fs, dir, result));
  RETURN_IF_ERROR(CheckStoreBackup(fs, dir));
  return result;
}

// `id` names the backup.
absl::Status CheckMayRestore(StoreRun& store, const std::string& id) {
  Bucket& bucket = *store.bucket;
  const absl::StatusOr<std::string> begun = bucket.Read(kRestoreObject);
  if (begun.ok() && *begun == id) return absl::OkStatus();
  if (begun.ok()) {
    return absl::AlreadyExistsError(
        bucket.name() +
        " holds an unfinished restore of another backup; finish that one, or "
        "give store.url an empty prefix");
  }
  if (!absl::IsNotFound(begun.status())) return begun.status();
  absl::Status taken = absl::AlreadyExistsError(
      bucket.name() +
      " holds a run, or what is left of one; give store.url an empty prefix");
  if (store.mirror->log().end().records() > 0) return taken;
  for (const char* kind : {kManifestObjects, kVersionObjects, kUploadObjects}) {
    RETURN_IF_ERROR(bucket.ForEachPage(kind, "", [&](const Bucket::Page& keys) {
      return keys.empty() ? absl::OkStatus() : taken;
    }));
  }
  return absl::OkStatus();
}

absl::Status UploadVersions(const RunArchive& backup, Leadership& store,
                            const std::function<void(uint64_t)>& progress) {
  DirectoryBucket objects(backup.fs(), JoinPath(backup.dir(), kBackupObjects));
  ASSIGN_OR_RETURN(const StoreArchive stored,
                   StoreArchive::Read(backup, objects));
  PartCopy copy(objects, store.bucket(), &store, progress);
  for (const VersionPart& part : stored.Parts()) {
    ASSIGN_OR_RETURN(const SliceManifest manifest, stored.Manifest(part));
    RETURN_IF_ERROR(copy.Copy(part, manifest));
  }
  return store.Patiently(
      [&] { return CopyPrunedMarks(objects, store.bucket()); });
}

absl::Status UploadSmallFiles(const RunArchive& backup,
                              const AccessCopy& access, StoreRun& store) {
  FileSystem* const fs = backup.fs();
  const std::string& dir = store.mirror->options().dir;
  // A failed start may have left these files in the directory.
  for (const char* name : {"inputs", kRunFileSettings, "security"})
    RemoveTree(fs, JoinPath(dir, name));
  TreeCopy copy(fs, backup.dir(), dir, [](uint64_t) {});
  RETURN_IF_ERROR(CopyInputs(fs, backup.dir(), copy));
  RETURN_IF_ERROR(access.WriteTo(dir));
  return store.SaveFiles();
}

// Appends the backup's records that the store lacks, and then `lineage`.
absl::Status UploadJournal(const RunArchive& backup,
                           const LineageStarted& lineage, StoreRun& store) {
  const MirrorOptions& mirror = store.mirror->options();
  ASSIGN_OR_RETURN(std::unique_ptr<Journal> journal,
                   Journal::Open(
                       mirror.fs, mirror.dir,
                       [](const Journal::Record&) { return absl::OkStatus(); },
                       mirror.segment_bytes));
  journal = store.leadership->Replicate(std::move(journal));
  const auto commit = [&]() -> absl::Status {
    absl::Status status = journal->Commit();
    if (!absl::IsDeadlineExceeded(status)) return status;
    // The log tells an outage from a failure that will not pass.
    RETURN_IF_ERROR(store.leadership->Patiently(
        [&] { return store.mirror->log().Flush(); }));
    return journal->Commit();
  };
  uint64_t grouped = 0;
  const auto append = [&](const Journal::Record& record) {
    if (record.sequence <= journal->last_sequence()) return absl::OkStatus();
    journal->Append(record.type, record.payload);
    grouped += record.payload.size();
    if (grouped < kRestoreGroupBytes) return absl::OkStatus();
    grouped = 0;
    return commit();
  };
  RETURN_IF_ERROR(Journal::Scan(backup.fs(), backup.dir(), append).status());
  const EncodedFact encoded = EncodeFact(lineage);
  journal->Append(encoded.type, encoded.payload);
  return commit();
}

}  // namespace

absl::StatusOr<RunCopy> BackUpStore(
    Mirror& mirror, const std::string& out,
    const std::function<void(uint64_t)>& progress) {
  for (int attempt = 1;; ++attempt) {
    absl::StatusOr<RunCopy> copy = WriteNewDirectory(
        mirror.options().fs, out, [&](const std::string& dir) {
          return WriteStoreBackup(mirror, dir, attempt == kStoreBackupAttempts,
                                  progress);
        });
    if (!absl::IsAborted(copy.status()) || attempt == kStoreBackupAttempts)
      return copy;
  }
}

absl::StatusOr<bool> VerifyStoreBackup(
    FileSystem* fs, const std::string& backup,
    const std::function<void(const Finding&)>& report) {
  const absl::StatusOr<size_t> files = CheckChecksums(fs, backup);
  report(files.ok() ? Finding{Finding::Kind::kGood,
                              absl::StrCat("checksums of ", *files, " files")}
                    : Finding{Finding::Kind::kProblem,
                              std::string(files.status().message())});
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, backup));
  DirectoryBucket objects(fs, JoinPath(backup, kBackupObjects));
  ASSIGN_OR_RETURN(const StoreVerdict verdict,
                   VerifyVersions(*archive, objects, report));
  return files.ok() && verdict.good;
}

absl::StatusOr<LineageStarted> RestoreIntoStore(
    const std::string& backup, StoreRun& store,
    const std::function<absl::Status()>& lead, const std::string& lineage,
    const std::function<void(uint64_t)>& progress, const AccessCopy& access) {
  const MirrorOptions& mirror = store.mirror->options();
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(mirror.fs, WithoutSlash(backup)));
  if (archive->state().run != mirror.run) {
    return absl::InvalidArgumentError(
        absl::StrCat(backup, " holds the run \"", archive->state().run,
                     "\", the run file names \"", mirror.run, "\""));
  }
  ASSIGN_OR_RETURN(const std::string sums,
                   ReadFile(mirror.fs, JoinPath(backup, kBackupChecksums)));
  const std::string id = Sha256(sums).ToHex();
  RETURN_IF_ERROR(CheckMayRestore(store, id));
  RETURN_IF_ERROR(CheckStoreBackup(mirror.fs, archive->dir()));
  RETURN_IF_ERROR(lead());
  Leadership& leadership = *store.leadership;
  Bucket& bucket = *store.bucket;
  RETURN_IF_ERROR(leadership.Patiently([&] {
    // Another process may have led in the meantime.
    RETURN_IF_ERROR(CheckMayRestore(store, id));
    return bucket.CreateOrCompare(kRestoreObject, id);
  }));
  DirectoryBucket objects(mirror.fs, JoinPath(archive->dir(), kBackupObjects));
  ASSIGN_OR_RETURN(LineageStarted fact,
                   LineageOfRestore(*archive, lineage, &objects));
  RETURN_IF_ERROR(UploadVersions(*archive, leadership, progress));
  RETURN_IF_ERROR(UploadSmallFiles(*archive, access, store));
  RETURN_IF_ERROR(UploadJournal(*archive, fact, store));
  RETURN_IF_ERROR(
      leadership.Patiently([&] { return bucket.Remove({kRestoreObject}); }));
  return fact;
}

}  // namespace diloco
