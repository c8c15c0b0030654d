// The base of file systems that present files from elsewhere to readers.
#ifndef COMMON_IO_READ_ONLY_FILE_SYSTEM_H_
#define COMMON_IO_READ_ONLY_FILE_SYSTEM_H_

#include <memory>
#include <string>

#include "common/io/file_system.h"

namespace diloco {

class ReadOnlyFileSystem : public FileSystem {
 public:
  absl::StatusOr<std::unique_ptr<WritableFile>> OpenForWrite(
      const std::string& path) override {
    return ReadOnly(path);
  }
  absl::Status Rename(const std::string& from, const std::string&) override {
    return ReadOnly(from);
  }
  absl::Status Remove(const std::string& path) override {
    return ReadOnly(path);
  }
  absl::Status CreateDirs(const std::string& path) override {
    return ReadOnly(path);
  }
  absl::Status SyncDir(const std::string& path) override {
    return ReadOnly(path);
  }
  absl::StatusOr<uint64_t> FreeBytes(const std::string& path) override {
    return ReadOnly(path);
  }
  absl::StatusOr<std::unique_ptr<FileLock>> Lock(
      const std::string& path) override {
    return ReadOnly(path);
  }

 private:
  static absl::Status ReadOnly(const std::string& path) {
    return absl::InternalError(path + " is read-only");
  }
};

}  // namespace diloco

#endif  // COMMON_IO_READ_ONLY_FILE_SYSTEM_H_
