#include "coordinator/store/version_store.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/store/part_values.h"
#include "coordinator/store/spool.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

using Pins = std::map<Digest, Instant>;

// The files that a version can have, in the order in which they are committed.
struct VersionFile {
  const char* suffix;
  FileRef VersionEntry::*recorded;
  std::unique_ptr<WritableFile> VersionStore::Pending::*pending;
};
constexpr VersionFile kVersionFiles[] = {
    {kThetaSuffix, &VersionEntry::theta_image,
     &VersionStore::Pending::theta_image},
    {kMomentumSuffix, &VersionEntry::momentum_image,
     &VersionStore::Pending::momentum_image},
    {kBlobSuffix, &VersionEntry::blob, &VersionStore::Pending::blob}};

absl::StatusOr<std::unique_ptr<WritableFile>> Stage(FileSystem* fs,
                                                    const std::string& path) {
  RETURN_IF_ERROR(fs->CreateDirs(DirName(path)));
  ASSIGN_OR_RETURN(std::unique_ptr<WritableFile> file,
                   fs->OpenForWrite(path + kStagedSuffix));
  RETURN_IF_ERROR(file->Truncate(0));
  return file;
}

absl::StatusOr<bool> HasDigest(FileSystem* fs, const std::string& path,
                               const FileRef& recorded) {
  ASSIGN_OR_RETURN(const std::unique_ptr<ReadableFile> file,
                   fs->OpenForRead(path));
  return BlockDigestOfFile(*file).value_or(Digest{}) == recorded.digest;
}

absl::Status LoadValues(FileSystem* fs, const std::string& path,
                        const FileRef& recorded, uint32_t fragment,
                        absl::Span<float> values) {
  ASSIGN_OR_RETURN(std::unique_ptr<ReadableFile> file, fs->OpenForRead(path));
  absl::Status status =
      ReadPartValues(std::move(file), path, recorded, fragment, values);
  // Its content is wrong, and stays wrong.
  if (absl::IsInvalidArgument(status))
    RETURN_IF_ERROR(fs->Rename(path, path + kBrokenSuffix));
  return status;
}

uint64_t BytesOf(const std::vector<VersionStore::Step>& steps) {
  uint64_t bytes = 0;
  for (const VersionStore::Step& step : steps) bytes += step.bytes;
  return bytes;
}

void Pin(Pins& pins, const Digest& digest, Instant until) {
  pins[digest] = std::max(pins[digest], until);
}

template <typename Map>
void DropPins(Map& pins, Instant now) {
  std::erase_if(pins, [now](const auto& pin) { return pin.second <= now; });
}

// Files that leave the index under the lock, to be deleted without it. Those
// that a reader has pinned are spared.
class Doomed {
 public:
  void AddImage(const Pins& pins, VersionIndex::Key key, VersionEntry& entry) {
    if (!MayGo(pins, entry.theta_image) || !MayGo(pins, entry.momentum_image))
      return;
    // `dilococtl verify` relies on this order.
    files_.push_back({key, kThetaSuffix});
    files_.push_back({key, kMomentumSuffix});
    entry.theta_image = entry.momentum_image = FileRef{};
  }
  void AddBlob(const Pins& pins, VersionIndex::Key key, VersionEntry& entry) {
    if (!MayGo(pins, entry.blob)) return;
    files_.push_back({key, kBlobSuffix});
    entry.blob = FileRef{};
  }
  std::vector<uint64_t> images() const {
    std::vector<uint64_t> versions;
    for (const auto& [key, suffix] : files_) {
      if (suffix == absl::string_view(kThetaSuffix))
        versions.push_back(key.second);
    }
    return versions;
  }
  absl::Status RemoveFrom(FileSystem* fs, const std::string& dir) const {
    for (const auto& [key, suffix] : files_) {
      const std::string path =
          JoinPath(dir, VersionFileName(key.first, key.second, suffix));
      if (!fs->Exists(path)) continue;
      RETURN_IF_ERROR(fs->Remove(path));
    }
    return absl::OkStatus();
  }

 private:
  static bool MayGo(const Pins& pins, const FileRef& file) {
    return file.bytes > 0 && !pins.contains(file.digest);
  }

  struct File {
    VersionIndex::Key key;
    const char* suffix;
  };
  std::vector<File> files_;
};

}  // namespace

std::string VersionStore::Path(Key key, const char* suffix) const {
  return JoinPath(dir_, VersionFileName(key.first, key.second, suffix));
}

absl::StatusOr<VersionStore::Pending> VersionStore::Create(uint32_t fragment,
                                                           uint64_t version,
                                                           bool with_blob,
                                                           bool with_image) {
  const Key key = {fragment, version};
  Pending pending;
  pending.fragment = fragment;
  pending.version = version;
  if (with_blob) {
    ASSIGN_OR_RETURN(pending.blob, Stage(fs_, Path(key, kBlobSuffix)));
  }
  if (with_image) {
    ASSIGN_OR_RETURN(pending.theta_image, Stage(fs_, Path(key, kThetaSuffix)));
    ASSIGN_OR_RETURN(pending.momentum_image,
                     Stage(fs_, Path(key, kMomentumSuffix)));
  }
  return pending;
}

void VersionStore::Abandon(uint32_t fragment, uint64_t version) {
  for (const VersionFile& file : kVersionFiles) {
    fs_->Remove(Path({fragment, version}, file.suffix) + kStagedSuffix)
        .IgnoreError();
  }
}

absl::Status VersionStore::Commit(Pending pending) {
  // No file is visible before the bytes of all are durable.
  std::vector<std::string> paths, dirs;
  for (const VersionFile& file : kVersionFiles) {
    if (pending.*file.pending == nullptr) continue;
    RETURN_IF_ERROR((pending.*file.pending)->Sync());
    paths.push_back(Path({pending.fragment, pending.version}, file.suffix));
  }
  for (const std::string& path : paths) {
    RETURN_IF_ERROR(fs_->Rename(path + kStagedSuffix, path));
    std::string dir = DirName(path);
    if (std::ranges::count(dirs, dir) == 0) dirs.push_back(std::move(dir));
  }
  for (const std::string& dir : dirs) RETURN_IF_ERROR(fs_->SyncDir(dir));
  return absl::OkStatus();
}

absl::Status VersionStore::Restore(Pending pending) {
  const VersionEntry entry = Version(pending.fragment, pending.version);
  for (const VersionFile& file : kVersionFiles) {
    const std::string path =
        Path({pending.fragment, pending.version}, file.suffix);
    if (pending.*file.pending == nullptr || !fs_->Exists(path)) continue;
    ASSIGN_OR_RETURN(const bool good,
                     HasDigest(fs_, path, entry.*file.recorded));
    if (good) {
      (pending.*file.pending).reset();
      RETURN_IF_ERROR(fs_->Remove(path + kStagedSuffix));
    } else {
      DILOCO_LOG(WARNING) << "rewriting a damaged published file path=" << path;
    }
  }
  return Commit(std::move(pending));
}

void VersionStore::Learn(const Fact& fact) {
  MutexLock lock(&mu_);
  index_.Learn(fact);
  const auto* published = std::get_if<VersionPublished>(&fact);
  if (in_store() && published != nullptr && published->dropped.has_value())
    EraseEmptyEntries(published->fragment);
}

void VersionStore::Drop(uint32_t fragment, const DroppedFiles& dropped) {
  MutexLock lock(&mu_);
  index_.Drop(fragment, dropped);
  EraseEmptyEntries(fragment);
}

void VersionStore::EraseEmptyEntries(uint32_t fragment) {
  const auto end = index_.versions.upper_bound({fragment, UINT64_MAX});
  for (auto it = index_.versions.lower_bound({fragment, 0}); it != end;)
    it = it->second.HasAnyFile() ? std::next(it) : index_.versions.erase(it);
}

VersionEntry VersionStore::Version(uint32_t fragment, uint64_t version) const {
  MutexLock lock(&mu_);
  const auto found = index_.versions.find({fragment, version});
  return found == index_.versions.end() ? VersionEntry{} : found->second;
}

RoundEntry VersionStore::Round(uint32_t fragment, uint64_t round) const {
  MutexLock lock(&mu_);
  const auto found = index_.rounds.find({fragment, round});
  return found == index_.rounds.end() ? RoundEntry{} : found->second;
}

std::vector<ModelVersion> VersionStore::Models() const {
  MutexLock lock(&mu_);
  return index_.Models();
}

void VersionStore::ForgetRounds(uint32_t fragment, uint64_t round,
                                const std::set<uint64_t>& spared) {
  MutexLock lock(&mu_);
  const auto end = index_.rounds.lower_bound({fragment, round});
  for (auto it = index_.rounds.lower_bound({fragment, 0}); it != end;)
    it = spared.contains(it->first.second) ? std::next(it)
                                           : index_.rounds.erase(it);
}

void VersionStore::ForgetDeleted(bool ask_disk) {
  MutexLock lock(&mu_);
  for (auto it = index_.versions.begin(); it != index_.versions.end();) {
    const auto& [key, entry] = *it;
    const auto next = std::next(it);
    bool stays =
        next == index_.versions.end() || next->first.first != key.first;
    // The record of a rollback's snapshot may be yet to come.
    for (const VersionFile& file : kVersionFiles)
      stays = stays || (ask_disk ? Exists(key, file.suffix)
                                 : (entry.*file.recorded).bytes > 0);
    if (!stays) {
      index_.rounds.erase({key.first, entry.round.value_or(0)});
      index_.versions.erase(it);
    }
    it = next;
  }
}

bool VersionStore::HasAnyFile(uint32_t fragment, uint64_t version) const {
  if (in_store()) return Version(fragment, version).HasAnyFile();
  return Exists({fragment, version}, kBlobSuffix) ||
         Exists({fragment, version}, kThetaSuffix);
}

bool VersionStore::HasGoodChange(uint32_t fragment, uint64_t version) const {
  return HasDigest(fs_, Path({fragment, version}, kBlobSuffix),
                   Version(fragment, version).blob)
      .value_or(false);
}

std::optional<VersionStore::Found> VersionStore::FindLocked(
    const Digest& digest) const {
  for (const auto& [key, entry] : index_.versions) {
    for (const VersionFile& file : kVersionFiles) {
      const FileRef& recorded = entry.*file.recorded;
      if (recorded.bytes > 0 && recorded.digest == digest &&
          Exists(key, file.suffix)) {
        return Found{in_store() ? "" : Path(key, file.suffix), recorded.bytes};
      }
    }
  }
  return std::nullopt;
}

std::optional<VersionStore::Found> VersionStore::Find(
    const Digest& digest) const {
  MutexLock lock(&mu_);
  return FindLocked(digest);
}

std::optional<VersionStore::Found> VersionStore::Find(
    uint32_t fragment, uint64_t version, absl::string_view suffix) const {
  const Key key = {fragment, version};
  const VersionEntry entry = Version(fragment, version);
  for (const VersionFile& file : kVersionFiles) {
    const uint64_t bytes = (entry.*file.recorded).bytes;
    if (suffix == file.suffix && bytes > 0 && Exists(key, file.suffix))
      return Found{in_store() ? "" : Path(key, file.suffix), bytes};
  }
  return std::nullopt;
}

std::optional<VersionStore::Found> VersionStore::FindAndPin(
    const Digest& digest, Instant until) {
  MutexLock lock(&mu_);
  std::optional<Found> found = FindLocked(digest);
  if (!found.has_value()) return found;
  Pin(pins_, digest, until);
  for (auto& [files, held_until] : downloads_) {
    if (!files.contains(digest)) continue;
    held_until = std::max(held_until, until);
    for (const Digest& file : files) Pin(pins_, file, until);
  }
  return found;
}

void VersionStore::PinTogether(const std::vector<std::vector<Step>>& chains,
                               Instant until) {
  std::set<Digest> files;
  for (const std::vector<Step>& chain : chains) {
    for (const Step& step : chain) files.insert(step.digest);
  }
  if (in_store() || files.size() < 2) return;
  MutexLock lock(&mu_);
  for (const Digest& file : files) Pin(pins_, file, until);
  downloads_[files] = std::max(downloads_[files], until);
}

bool VersionStore::HasImage(Key key, const VersionEntry& entry) const {
  return entry.theta_image.bytes > 0 && entry.momentum_image.bytes > 0 &&
         Exists(key, kThetaSuffix) && Exists(key, kMomentumSuffix);
}

std::optional<std::vector<VersionStore::Step>> VersionStore::BlobChain(
    uint32_t fragment, uint64_t from, uint64_t to) const {
  std::vector<Step> steps;
  for (uint64_t version = from + 1; version <= to; ++version) {
    const auto entry = index_.versions.find({fragment, version});
    if (entry == index_.versions.end() || entry->second.blob.bytes == 0 ||
        !Exists(entry->first, kBlobSuffix)) {
      return std::nullopt;
    }
    steps.push_back({/*image=*/false, version, entry->second.blob.bytes,
                     entry->second.blob.digest, entry->second.digest});
  }
  return steps;
}

absl::StatusOr<std::vector<VersionStore::Step>> VersionStore::Resolve(
    uint32_t fragment, std::optional<uint64_t> have, uint64_t to,
    Instant pinned_until) {
  MutexLock lock(&mu_);
  if (index_.versions.count({fragment, to}) == 0) {
    return absl::NotFoundError(
        absl::StrCat("fragment ", fragment, " has no version ", to, " here"));
  }
  std::optional<std::vector<Step>> best;
  if (have.has_value() && *have <= to) best = BlobChain(fragment, *have, to);
  // From the newest image on: an older one only makes the chain longer.
  for (uint64_t version = to + 1; version-- > 0;) {
    const auto entry = index_.versions.find({fragment, version});
    if (entry == index_.versions.end()) break;
    if (!HasImage(entry->first, entry->second)) continue;
    std::optional<std::vector<Step>> chain = BlobChain(fragment, version, to);
    if (!chain.has_value()) break;
    chain->insert(chain->begin(),
                  {/*image=*/true, version, entry->second.theta_image.bytes,
                   entry->second.theta_image.digest, entry->second.digest});
    if (!best.has_value() || BytesOf(*chain) < BytesOf(*best)) {
      best = std::move(chain);
    }
    break;
  }
  if (best.has_value()) {
    // The readers of a store run are known to its DownloadHolds instead.
    if (in_store()) return *std::move(best);
    for (const Step& step : *best) Pin(pins_, step.digest, pinned_until);
    return *std::move(best);
  }
  return absl::NotFoundError(
      absl::StrCat("the retained files cannot rebuild version ", to,
                   " of fragment ", fragment,
                   have.has_value() ? absl::StrCat(" from version ", *have)
                                    : std::string()));
}

absl::StatusOr<uint64_t> VersionStore::LoadNewestImage(
    uint32_t fragment, uint64_t at_most, absl::Span<float> theta,
    absl::Span<float> momentum, uint64_t* passed_over) {
  std::map<Key, VersionEntry> images;
  {
    MutexLock lock(&mu_);
    const auto end = index_.versions.upper_bound({fragment, at_most});
    for (auto it = index_.versions.lower_bound({fragment, 0}); it != end;
         ++it) {
      if (it->second.theta_image.bytes > 0) images.insert(*it);
    }
  }
  absl::Status unreadable;
  for (auto it = images.rbegin(); it != images.rend(); ++it) {
    const auto& [key, entry] = *it;
    if (!Exists(key, kThetaSuffix) && !Exists(key, kMomentumSuffix)) {
      continue;  // Retention took it.
    }
    absl::Status status = LoadValues(fs_, Path(key, kThetaSuffix),
                                     entry.theta_image, fragment, theta);
    if (status.ok()) {
      status = LoadValues(fs_, Path(key, kMomentumSuffix), entry.momentum_image,
                          fragment, momentum);
    }
    if (status.ok()) return key.second;
    if (absl::IsInternal(status) || absl::IsResourceExhausted(status))
      unreadable.Update(status);
    if (passed_over != nullptr) ++*passed_over;
    DILOCO_LOG(WARNING) << "a snapshot cannot be used; trying the previous one"
                        << " fragment=" << fragment << " version=" << key.second
                        << " error=\"" << status.message() << "\"";
  }
  // A snapshot that could not be opened may be intact, and needs no backup.
  RETURN_IF_ERROR(unreadable);
  return absl::DataLossError(absl::StrCat(
      "no intact snapshot of fragment ", fragment, " up to version ", at_most,
      " in ", JoinPath(dir_, kImageDir),
      ": restore the state directory from a backup"));
}

std::vector<uint64_t> VersionStore::Snapshots(uint32_t fragment) const {
  MutexLock lock(&mu_);
  std::vector<uint64_t> versions;
  const auto end = index_.versions.upper_bound({fragment, UINT64_MAX});
  for (auto it = index_.versions.lower_bound({fragment, 0}); it != end; ++it) {
    if (HasImage(it->first, it->second)) versions.push_back(it->first.second);
  }
  return versions;
}

bool VersionStore::HasUploads(uint32_t fragment, uint64_t round) const {
  const auto found = index_.rounds.find({fragment, round});
  if (in_store() || found == index_.rounds.end()) return false;
  const std::optional<RoundClosed>& closed = found->second.closed;
  const SpoolStore spools(fs_, JoinPath(dir_, kSpoolDir));
  return closed.has_value() &&
         std::ranges::all_of(closed->members, [&](const RoundMember& member) {
           return fs_->Exists(spools.CompletePath(
               fragment, round, member.worker, member.digest));
         });
}

std::set<uint64_t> VersionStore::RestorableOf(uint32_t fragment) const {
  MutexLock lock(&mu_);
  std::set<uint64_t> versions;
  const auto end = index_.versions.upper_bound({fragment, UINT64_MAX});
  for (auto it = index_.versions.lower_bound({fragment, 0}); it != end; ++it) {
    const auto& [key, entry] = *it;
    if (HasImage(key, entry) ||
        (versions.contains(key.second - 1) && entry.blob.bytes > 0 &&
         HasUploads(fragment, entry.round.value_or(0)) &&
         Exists(key, kBlobSuffix)))
      versions.insert(key.second);
  }
  return versions;
}

Restorable VersionStore::AllRestorable() const {
  Restorable all(
      ReadIndex([](const VersionIndex& index) { return index.fragments(); }));
  for (uint32_t f = 0; f < all.size(); ++f) all[f] = RestorableOf(f);
  return all;
}

KeptFiles VersionStore::FilesToKeep(
    uint32_t fragment, uint64_t recent,
    const std::vector<KeptModel>& models) const {
  const std::vector<uint64_t> snapshots = Snapshots(fragment);
  KeptFiles kept;
  if (snapshots.empty()) return kept;
  kept.snapshots_from =
      snapshots[snapshots.size() - std::min(snapshots.size(), recent)];
  // The oldest recent snapshot stands in for its own change.
  kept.changes_from = kept.snapshots_from + 1;
  MutexLock lock(&mu_);
  for (const KeptModel& model : models) {
    const uint64_t version = model.model.fragments[fragment];
    // What is left of a damaged snapshot stays, too.
    kept.snapshots.insert(version);
    const auto after = std::ranges::upper_bound(snapshots, version);
    if (in_store() || after == snapshots.begin()) continue;
    const uint64_t base = *std::prev(after);
    if (!BlobChain(fragment, base, version).has_value()) continue;
    kept.snapshots.insert(base);
    for (uint64_t step = base + 1; step <= version; ++step) {
      kept.changes.insert(step);
      kept.rounds.insert(
          index_.versions.at({fragment, step}).round.value_or(0));
    }
  }
  return kept;
}

absl::StatusOr<std::vector<uint64_t>> VersionStore::Prune(uint32_t fragment,
                                                          const KeptFiles& kept,
                                                          Instant now) {
  Doomed doomed;
  {
    MutexLock lock(&mu_);
    DropPins(pins_, now);
    DropPins(downloads_, now);
    const auto end = index_.versions.upper_bound({fragment, UINT64_MAX});
    for (auto it = index_.versions.lower_bound({fragment, 0}); it != end;
         ++it) {
      auto& [key, entry] = *it;
      if (!kept.HasChange(key.second)) doomed.AddBlob(pins_, key, entry);
      if (!kept.HasSnapshot(key.second)) doomed.AddImage(pins_, key, entry);
    }
    EraseEmptyEntries(fragment);
  }
  RETURN_IF_ERROR(doomed.RemoveFrom(fs_, dir_));
  return doomed.images();
}

}  // namespace diloco
