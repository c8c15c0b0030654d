// Downloads files of a repository into the cache, to keep or to read once.
#ifndef COMMON_HUB_HUB_FILE_H_
#define COMMON_HUB_HUB_FILE_H_

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "common/hub/hub_name.h"
#include "common/io/file_system.h"

namespace diloco {

// Fetches those of `files` that the snapshot lacks. The files appear in the
// snapshot only once all are complete and match their checksums. An interrupted
// file stays as blobs/HASH.incomplete, and the next call resumes it. Other
// processes may fetch the same files at the same time. The revision must be a
// commit.
absl::Status FetchHubFiles(const HubName& name,
                           const std::vector<std::string>& files);

// Keeps a local file available for as long as this object lives.
class BorrowedFile {
 public:
  // If `lock`, the lock of the file's download, is given, the file is temporary
  // and the destructor deletes it.
  explicit BorrowedFile(std::string path, std::unique_ptr<FileLock> lock = {})
      : path_(std::move(path)), lock_(std::move(lock)) {}
  BorrowedFile(const BorrowedFile&) = delete;
  BorrowedFile& operator=(const BorrowedFile&) = delete;
  ~BorrowedFile();

  const std::string& path() const { return path_; }

 private:
  const std::string path_;
  const std::unique_ptr<FileLock> lock_;
};

// Returns the cached copy of `file`, or else a verified temporary download.
// Other processes that want the same download wait until the result is
// destroyed.
absl::StatusOr<std::unique_ptr<BorrowedFile>> BorrowHubFile(
    const HubName& name, const std::string& file);

// Returns the path of `file` for hub_request.h.
std::string UrlPathOf(const HubName& name, const std::string& file);

// The hub names a large file by its SHA-256, and a small one by its Git object
// id. Returns either in hexadecimal digits.
absl::StatusOr<std::string> HubHashOf(const ReadableFile& file, bool git);

}  // namespace diloco

#endif  // COMMON_HUB_HUB_FILE_H_
