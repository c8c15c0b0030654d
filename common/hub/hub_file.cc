#include "common/hub/hub_file.h"

#include <openssl/evp.h>

#include <algorithm>
#include <map>
#include <memory>

#include "absl/strings/escaping.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/transfer_progress.h"
#include "common/hub/hub_environment.h"
#include "common/hub/hub_request.h"
#include "common/model/hf_directory.h"
#include "common/security/percent_encoding.h"

namespace diloco {
namespace {

constexpr absl::Duration kPause = absl::Milliseconds(500);
constexpr uint64_t kAnnouncedBytes = 10'000'000;
constexpr uint64_t kHashBytes = 1 << 20;

struct Blob {
  std::string url_path;
  std::string hash;
  uint64_t bytes = 0;  // 0 if the server does not say.
};

absl::StatusOr<Blob> Describe(const HubName& name, const std::string& file) {
  Blob blob;
  blob.url_path = UrlPathOf(name, file);
  ASSIGN_OR_RETURN(HubHeaders headers, HubHead(blob.url_path));
  const auto either = [&](const char* first, const char* second) {
    return headers[headers.contains(first) ? first : second];
  };
  blob.hash = absl::StrReplaceAll(either("x-linked-etag", "etag"),
                                  {{"W/", ""}, {"\"", ""}});
  if (!IsPlainFileName(blob.hash)) {
    return absl::UnavailableError(
        "the reply has no usable ETag; check HF_ENDPOINT and your proxy");
  }
  if (!absl::SimpleAtoi(either("x-linked-size", "content-length"),
                        &blob.bytes)) {
    blob.bytes = 0;
  }
  return blob;
}

// A mirror's ETag may be no hash, which leaves only the size to check.
absl::StatusOr<bool> IsIntact(FileSystem* fs, const std::string& path,
                              const Blob& blob) {
  ASSIGN_OR_RETURN(const auto file, fs->OpenForRead(path));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  const bool git = IsCommitHash(blob.hash);
  if (!git && blob.hash.size() != 64) {
    return blob.bytes == 0 || blob.bytes == size;
  }
  ASSIGN_OR_RETURN(const std::string hash, HubHashOf(*file, git));
  return hash == blob.hash;
}

// Takes the same lock file as huggingface_hub does.
absl::StatusOr<std::unique_ptr<FileLock>> WaitForLock(FileSystem* fs,
                                                      const HubName& name,
                                                      const Blob& blob) {
  const std::string dir = HubCacheDir() + "/.locks/" + name.Folder();
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  const Instant start = Clock::Real()->Now();
  for (bool reported = false;;) {
    auto lock = fs->Lock(JoinPath(dir, blob.hash + ".lock"));
    if (!absl::IsFailedPrecondition(lock.status())) return lock;
    if (!reported && Clock::Real()->Now() - start > 4 * kPause) {
      DILOCO_LOG(INFO) << "waiting for another download of " << name.repo;
      reported = true;
    }
    if (WaitForHubInterrupt(kPause)) {
      return absl::CancelledError("the download was interrupted");
    }
  }
}

absl::Status Resume(FileSystem* fs, const Blob& blob, const std::string& path) {
  ASSIGN_OR_RETURN(const auto file, fs->OpenForWrite(path));
  ASSIGN_OR_RETURN(const uint64_t have, file->Size());
  TransferProgress progress("downloading", blob.bytes, Clock::Real());
  const HubSink write = [&](uint64_t at, absl::string_view bytes) {
    if (at + bytes.size() <= blob.bytes) progress.Update(at + bytes.size());
    return file->WriteAt(at, bytes);
  };
  if (have < blob.bytes || blob.bytes == 0) {
    RETURN_IF_ERROR(
        HubGet(blob.url_path, blob.bytes > 0 ? have : 0, blob.bytes, write));
  }
  return file->Sync();
}

// Returns the path of the verified file, which still has its temporary name.
// The caller holds the lock.
absl::StatusOr<std::string> DownloadVerified(FileSystem* fs,
                                             const HubName& name,
                                             const std::string& file,
                                             const Blob& blob) {
  if (blob.bytes >= kAnnouncedBytes) {
    DILOCO_LOG(INFO) << "downloading " << file << " of " << name.repo << ", "
                     << blob.bytes / 1'000'000 << " MB";
  }
  std::string partial = name.InCache("blobs/" + blob.hash + ".incomplete");
  RETURN_IF_ERROR(fs->CreateDirs(DirName(partial)));
  RETURN_IF_ERROR(Resume(fs, blob, partial));
  ASSIGN_OR_RETURN(const bool intact, IsIntact(fs, partial, blob));
  if (intact) return partial;
  RETURN_IF_ERROR(fs->Remove(partial));
  return absl::DataLossError(
      "the download does not match its checksum and was deleted; try again");
}

// Returns the name of the complete file in blobs/.
absl::StatusOr<std::string> FetchBlob(FileSystem* fs, const HubName& name,
                                      const std::string& file) {
  ASSIGN_OR_RETURN(const Blob blob, Describe(name, file));
  ASSIGN_OR_RETURN(const auto lock, WaitForLock(fs, name, blob));
  const std::string path = name.InCache("blobs/" + blob.hash);
  if (fs->Exists(path)) return blob.hash;
  ASSIGN_OR_RETURN(const std::string partial,
                   DownloadVerified(fs, name, file, blob));
  RETURN_IF_ERROR(fs->Rename(partial, path));
  return blob.hash;
}

absl::StatusOr<std::unique_ptr<BorrowedFile>> BorrowBlob(
    FileSystem* fs, const HubName& name, const std::string& file) {
  std::string cached = JoinPath(name.Snapshot(), file);
  if (fs->Exists(cached)) return std::make_unique<BorrowedFile>(cached);
  ASSIGN_OR_RETURN(const Blob blob, Describe(name, file));
  // Another commit may have cached the same blob.
  cached = name.InCache("blobs/" + blob.hash);
  if (fs->Exists(cached)) return std::make_unique<BorrowedFile>(cached);
  ASSIGN_OR_RETURN(auto lock, WaitForLock(fs, name, blob));
  // huggingface_hub reports a repository without this directory as corrupt.
  RETURN_IF_ERROR(fs->CreateDirs(name.InCache("snapshots")));
  ASSIGN_OR_RETURN(const std::string path,
                   DownloadVerified(fs, name, file, blob));
  return std::make_unique<BorrowedFile>(path, std::move(lock));
}

// A file system reports missing permissions and a read-only mount as INTERNAL.
absl::Status WithCacheAdvice(const absl::Status& status) {
  if (!absl::IsInternal(status)) return status;
  return absl::InternalError(
      absl::StrCat(status.message(), "; set HF_HOME to a writable directory"));
}

absl::Status FetchAndLink(FileSystem* fs, const HubName& name,
                          const std::vector<std::string>& files) {
  std::map<std::string, std::string> links;
  for (const std::string& file : files) {
    const std::string path = JoinPath(name.Snapshot(), file);
    if (fs->Exists(path)) continue;
    const absl::StatusOr<std::string> hash = FetchBlob(fs, name, file);
    if (!hash.ok()) return WithContext(hash.status(), name.repo + ": " + file);
    links[path] =
        absl::StrCat(DirName(file) == "." ? "" : "../", "../../blobs/", *hash);
  }
  for (const auto& [path, target] : links) {
    RETURN_IF_ERROR(fs->CreateDirs(DirName(path)));
    RETURN_IF_ERROR(fs->Link(target, path));
  }
  return absl::OkStatus();
}

}  // namespace

absl::Status FetchHubFiles(const HubName& name,
                           const std::vector<std::string>& files) {
  return WithCacheAdvice(FetchAndLink(HubCacheFileSystem(), name, files));
}

BorrowedFile::~BorrowedFile() {
  if (lock_ != nullptr) HubCacheFileSystem()->Remove(path_).IgnoreError();
}

absl::StatusOr<std::unique_ptr<BorrowedFile>> BorrowHubFile(
    const HubName& name, const std::string& file) {
  auto borrowed = BorrowBlob(HubCacheFileSystem(), name, file);
  RETURN_IF_ERROR(WithCacheAdvice(borrowed.status()));
  return borrowed;
}

std::string UrlPathOf(const HubName& name, const std::string& file) {
  return absl::StrCat(name.dataset ? "/datasets/" : "/", name.repo, "/resolve/",
                      name.revision, "/", PercentEncodePath(file));
}

absl::StatusOr<std::string> HubHashOf(const ReadableFile& file, bool git) {
  ASSIGN_OR_RETURN(const uint64_t size, file.Size());
  const std::unique_ptr<EVP_MD_CTX, void (*)(EVP_MD_CTX*)> context(
      EVP_MD_CTX_new(), EVP_MD_CTX_free);
  EVP_DigestInit(context.get(), git ? EVP_sha1() : EVP_sha256());
  std::string bytes = git ? absl::StrCat("blob ", size) + '\0' : "";
  EVP_DigestUpdate(context.get(), bytes.data(), bytes.size());
  for (uint64_t at = 0; at < size; at += bytes.size()) {
    bytes.resize(std::min(kHashBytes, size - at));
    RETURN_IF_ERROR(file.ReadAt(at, absl::MakeSpan(bytes)));
    EVP_DigestUpdate(context.get(), bytes.data(), bytes.size());
  }
  std::string digest(EVP_MD_CTX_size(context.get()), '\0');
  EVP_DigestFinal(context.get(),
                  reinterpret_cast<unsigned char*>(digest.data()), nullptr);
  return absl::BytesToHexString(digest);
}

}  // namespace diloco
