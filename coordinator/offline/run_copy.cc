#include "coordinator/offline/run_copy.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <set>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/status_macros.h"
#include "common/io/path.h"
#include "common/io/remove_tree.h"
#include "coordinator/offline/access_copy.h"
#include "coordinator/offline/copy.h"
#include "coordinator/offline/replay.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/offline/run_room.h"
#include "coordinator/offline/verify.h"
#include "coordinator/store/deletion_marks.h"
#include "coordinator/store/journal_format.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

// Retention may take a file between the journal's reading and its copying.
constexpr int kAttempts = 5;

bool IsHistory(const KeptModel& kept, const State& state) {
  return (kept.reasons & (kKeptByPin | kKeptAsBest | kKeptForVerdict |
                          kKeptWithAllSites)) == 0 &&
         kept.model.version < state.newest.version;
}

struct NamedFile {
  std::string path;
  FileRef recorded;
  // Retention takes the files in the order of these two.
  bool of_kept_model = false;
  uint64_t round = 0;
};

bool IsIntact(FileSystem* fs, const NamedFile& file) {
  const auto opened = fs->OpenForRead(file.path);
  return opened.ok() &&
         BlockDigestOfFile(**opened).value_or(Digest()) == file.recorded.digest;
}

// Returns the versions and updates that the journal names and that are there,
// beginning with those that retention will take first.
std::vector<NamedFile> NamedFiles(RunArchive& archive,
                                  const CopyOptions& options) {
  const State& state = archive.state();
  std::vector<NamedFile> named;
  // The two files of a snapshot are of use only together.
  const auto add = [&](std::initializer_list<NamedFile> files) {
    for (const NamedFile& file : files) {
      if (file.recorded.bytes == 0 || !archive.fs()->Exists(file.path) ||
          (options.accept_loss && !IsIntact(archive.fs(), file)))
        return;
    }
    named.insert(named.end(), files);
  };
  std::vector<KeptModel> models = state.kept.All();
  std::erase_if(models,
                [&](const auto& kept) { return IsHistory(kept, state); });
  std::vector<KeptFiles> wanted(state.fragments.size()), kept = wanted;
  for (uint32_t f = 0; f < wanted.size(); ++f) {
    const VersionStore& versions = archive.versions();
    if (!options.history) wanted[f] = versions.FilesToKeep(f, 1, models);
    kept[f] = versions.FilesToKeep(f, 1, state.kept.Promised());
    for (uint64_t v = 0; v <= state.fragments[f].version; ++v) {
      const VersionEntry entry = archive.FilesOf(f, v);
      if (!entry.HasAnyFile()) continue;
      const auto file = [&](const char* suffix, const FileRef& recorded,
                            const std::set<uint64_t>& lasting) {
        return NamedFile{JoinPath(archive.dir(), VersionFileName(f, v, suffix)),
                         recorded, lasting.contains(v),
                         entry.round.value_or(0)};
      };
      if (wanted[f].HasSnapshot(v))
        add({file(kThetaSuffix, entry.theta_image, kept[f].snapshots),
             file(kMomentumSuffix, entry.momentum_image, kept[f].snapshots)});
      if (wanted[f].HasChange(v))
        add({file(kBlobSuffix, entry.blob, kept[f].changes)});
    }
  }
  for (const RoundRecord& round : archive.rounds()) {
    const uint32_t f = round.opened.fragment;
    if (round.undone || (round.published.has_value() &&
                         !wanted[f].HasChange(round.published->version)))
      continue;
    for (const auto& [worker, update] : round.updates) {
      const UpdateValue& value = update.value;
      add({{archive.spools().CompletePath(f, update.round, worker,
                                          value.digest),
            {value.digest, value.bytes},
            kept[f].rounds.contains(update.round),
            update.round}});
    }
  }
  std::ranges::stable_sort(named, {}, [](const NamedFile& file) {
    return std::pair(file.of_kept_model, file.round);
  });
  return named;
}

// Makes `copy` stop before it takes the run's room, and keep no deleted file
// open while the run is short of space.
absl::Status LeaveRoom(const RunArchive& archive, const std::string& out,
                       const std::vector<NamedFile>& named,
                       const CopyOptions& options, TreeCopy& copy) {
  uint64_t bytes = archive.journal().good_bytes;
  for (const NamedFile& file : named) bytes += file.recorded.bytes;
  RETURN_IF_ERROR(archive.fs()->CreateDirs(out));
  // A restored run needs its room at `out`, wherever the original is.
  const bool restores = options.mark.empty();
  const uint64_t reserve =
      restores ? RoomToContinue(archive) : RoomOfRun(archive).reserve();
  const RunRoom run = {restores ? out : archive.dir(),
                       [reserve] { return reserve; }};
  const std::string remedy =
      !restores && options.history ? ", or pass --no-history" : "";
  auto check = [=, fs = archive.fs(), from = archive.dir(), &copy] {
    if (fs->FreeBytes(from).value_or(UINT64_MAX) < reserve) copy.Release();
    return CheckRoomToWrite(fs, out, bytes - std::min(bytes, copy.bytes()), run,
                            remedy);
  };
  RETURN_IF_ERROR(check());
  copy.set_check(std::move(check));
  return absl::OkStatus();
}

absl::Status CopyIfPresent(FileSystem* fs, const std::string& path,
                           TreeCopy& copy) {
  if (!fs->Exists(path)) return absl::OkStatus();
  const auto names = fs->List(path);
  if (!names.ok()) return copy.File(copy.Relative(path), std::nullopt);
  for (const std::string& name : *names) {
    RETURN_IF_ERROR(CopyIfPresent(fs, JoinPath(path, name), copy));
  }
  return absl::OkStatus();
}

absl::StatusOr<RunCopy> CopyFiles(FileSystem* fs, const std::string& state_dir,
                                  const std::string& out,
                                  const CopyOptions& options, TreeCopy& copy) {
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   options.accept_loss ? RunArchive::ReadToDamage(fs, state_dir)
                                       : RunArchive::Read(fs, state_dir));
  const std::vector<NamedFile> named = NamedFiles(*archive, options);
  for (const NamedFile& file : named)
    RETURN_IF_ERROR(copy.Hold(copy.Relative(file.path)));
  RETURN_IF_ERROR(LeaveRoom(*archive, out, named, options, copy));
  // The mark comes first: a copy that was cut short is no state directory.
  if (!options.mark.empty()) {
    RETURN_IF_ERROR(copy.Write(kBackupMark, options.mark));
  }
  RETURN_IF_ERROR(CopyJournal(*archive, copy));
  RETURN_IF_ERROR(CopyInputs(fs, state_dir, copy));
  for (const KeptModel& kept : archive->state().kept.All()) {
    if (!options.history && IsHistory(kept, archive->state()))
      RETURN_IF_ERROR(DeletionMarks(fs, out).Add(kept.model));
  }
  for (const NamedFile& file : named)
    RETURN_IF_ERROR(copy.File(copy.Relative(file.path), std::nullopt));
  RETURN_IF_ERROR(copy.Sync());
  RunCopy result;
  result.records = archive->journal().records;
  result.version = archive->state().newest.version;
  result.files = copy.files();
  result.bytes = copy.bytes();
  result.damage = archive->journal().damage;
  return result;
}

// Returns the kept models that the copy lacks.
absl::StatusOr<std::vector<KeptModel>> Verify(FileSystem* fs,
                                              const std::string& dir) {
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, dir));
  std::string problem;
  std::vector<KeptModel> lost;
  const bool good = VerifyRun(*archive, [&](const Finding& finding) {
    if (finding.kind == Finding::Kind::kLost) lost.push_back(finding.lost);
    if (finding.kind == Finding::Kind::kProblem && problem.empty()) {
      problem = finding.text;
    }
  });
  if (!good) return absl::DataLossError(problem);
  return lost;
}

// Takes the damaged snapshots that a start does not need out of the copy.
absl::Status LeaveOutDamaged(FileSystem* fs, const std::string& dir,
                             RunCopy& copy) {
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, dir));
  for (uint32_t f = 0; f < archive->state().fragments.size(); ++f) {
    const std::vector<uint64_t> versions = archive->versions().Snapshots(f);
    for (size_t i = 0; i + 2 < versions.size(); ++i) {
      if (LoadImage(*archive, f, versions[i]).ok()) continue;
      copy.left_out.push_back({f, versions[i], "its snapshot is damaged"});
      for (const char* suffix : {kThetaSuffix, kMomentumSuffix})
        RETURN_IF_ERROR(
            fs->Remove(JoinPath(dir, VersionFileName(f, versions[i], suffix))));
    }
  }
  return fs->SyncDir(JoinPath(dir, kImageDir));
}

}  // namespace

bool AreStillPromised(FileSystem* fs, const std::string& dir,
                      const std::vector<KeptModel>& models) {
  if (models.empty()) return true;
  const auto archive = RunArchive::Read(fs, dir);
  if (!archive.ok()) return true;
  return std::ranges::all_of(models, [&archive](const KeptModel& kept) {
    return (*archive)->state().kept.Promises(kept.model);
  });
}

absl::Status CopyJournal(const RunArchive& archive, TreeCopy& copy) {
  for (const Journal::Segment& segment : archive.journal().segments) {
    RETURN_IF_ERROR(copy.File(segment.name, segment.good_bytes));
  }
  const DeletionMarks marks(archive.fs(), archive.dir());
  for (const std::string& name : marks.Names())
    RETURN_IF_ERROR(copy.Write(name, ""));
  // Its own: the run may have begun another segment meanwhile.
  return copy.Write(kJournalHead, EncodeJournalHead(static_cast<uint32_t>(
                                      archive.journal().segments.size())));
}

absl::Status CopyInputs(FileSystem* fs, const std::string& state_dir,
                        TreeCopy& copy) {
  for (const char* name : {kSettingsFile, kRunFileSettings, "inputs"})
    RETURN_IF_ERROR(CopyIfPresent(fs, JoinPath(state_dir, name), copy));
  return absl::OkStatus();
}

absl::Status CheckOutside(FileSystem* fs, const std::string& out) {
  for (std::string dir = DirName(out);; dir = DirName(dir)) {
    for (const std::string& name :
         {std::string(kJournalHead), SegmentName(1)}) {
      if (!fs->Exists(JoinPath(dir, name))) continue;
      return absl::InvalidArgumentError(
          absl::StrCat(out, " is inside the state directory ", dir,
                       "; choose a directory outside it, ideally on another "
                       "disk"));
    }
    if (dir == "." || dir == "/" || DirName(dir) == dir) break;
  }
  return absl::OkStatus();
}

absl::StatusOr<RunCopy> WriteNewDirectory(
    FileSystem* fs, const std::string& to,
    const std::function<absl::StatusOr<RunCopy>(const std::string&)>& write) {
  const std::string out = WithoutSlash(to);
  if (!IsVacant(fs, out)) {
    return absl::AlreadyExistsError(
        absl::StrCat(out, " exists; give the name of a new directory"));
  }
  RETURN_IF_ERROR(CheckOutside(fs, out));
  RemoveLeftBeside(fs, out);
  const std::string partial = NewNameBeside(fs, out);
  absl::StatusOr<RunCopy> result = write(partial);
  absl::Status status = result.status();
  if (status.ok()) status = fs->Rename(partial, out);
  if (status.ok()) status = fs->SyncDir(DirName(out));
  if (status.ok()) return result;
  RemoveTree(fs, partial);
  return status;
}

absl::StatusOr<RunCopy> CopyRun(
    FileSystem* fs, const std::string& from, const std::string& to,
    const CopyOptions& options, const std::function<void(uint64_t)>& progress,
    const std::function<absl::Status(const std::string&, const RunCopy&)>&
        finish) {
  const std::string state_dir = WithoutSlash(from);
  RETURN_IF_ERROR(CheckIsLocal(
      fs, state_dir, "dilococtl backup makes a backup of that run to restore"));
  if (IsStoreBackup(fs, state_dir)) {
    return absl::FailedPreconditionError(
        state_dir +
        " is a backup of a run in a store; restore it with --config RUN_FILE, "
        "or make a local run of it with dilococtl fork");
  }
  std::string partial;
  const auto write = [&](const std::string& dir) -> absl::StatusOr<RunCopy> {
    partial = dir;
    TreeCopy copy(fs, state_dir, dir, progress);
    ASSIGN_OR_RETURN(RunCopy result,
                     CopyFiles(fs, state_dir, dir, options, copy));
    // First, as a run with losses may have to go back to be whole.
    RETURN_IF_ERROR(finish(dir, result));
    const bool is_backup = !options.mark.empty();
    absl::StatusOr<std::vector<KeptModel>> missing = Verify(fs, dir);
    if (is_backup && absl::IsDataLoss(missing.status()) &&
        LeaveOutDamaged(fs, dir, result).ok() && !result.left_out.empty())
      missing = Verify(fs, dir);
    ASSIGN_OR_RETURN(result.missing, std::move(missing));
    if (is_backup && !AreStillPromised(fs, state_dir, result.missing))
      return absl::NotFoundError("a kept version was replaced meanwhile");
    return result;
  };
  absl::Status last;
  int attempts = 0;
  for (; attempts < kAttempts; ++attempts) {
    absl::StatusOr<RunCopy> result = WriteNewDirectory(fs, to, write);
    if (result.ok() || partial.empty()) return result;
    last = result.status();
    // Only what retention took meanwhile is worth another attempt.
    if (!absl::IsNotFound(last) && !absl::IsDataLoss(last)) break;
  }
  if (absl::IsNotFound(last) && !options.mark.empty() &&
      attempts == kAttempts) {
    last = absl::NotFoundError(absl::StrCat(
        last.message(),
        "; the run deletes files before they are copied, so free some space on "
        "its disk, or pause it during the backup"));
  }
  // The name of what is removed again tells nobody anything.
  return WithContext(
      absl::Status(
          last.code(),
          absl::StrReplaceAll(
              last.message(),
              {{partial, absl::IsResourceExhausted(last) ? to : state_dir}})),
      absl::StrCat("copy of ", state_dir));
}

absl::StatusOr<RunCopy> BackUp(FileSystem* fs, const std::string& state_dir,
                               const std::string& out,
                               const std::function<void(uint64_t)>& progress,
                               bool history) {
  CopyOptions options;
  options.history = history;
  options.mark =
      absl::StrCat("A backup of ", state_dir,
                   ": dilococtl restore makes a state directory of it.\n");
  return CopyRun(fs, state_dir, out, options, progress,
                 [&](const std::string& dir, const RunCopy&) {
                   return BackUpAccess(fs, state_dir, dir);
                 });
}

}  // namespace diloco
