#include "common/io/make_private.h"

#include <dirent.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <filesystem>
#include <memory>
#include <string_view>
#include <system_error>

#include "absl/cleanup/cleanup.h"
#include "common/base/environment.h"
#include "common/base/logging.h"
#include "common/io/disk_watch.h"

namespace diloco {
namespace {

constexpr mode_t kAccessOfOthers = S_IRWXG | S_IRWXO;

std::vector<std::string> NamesInDirectory(int fd) {
  std::vector<std::string> names;
  const int own = openat(fd, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (own < 0) return names;
  const std::unique_ptr<DIR, int (*)(DIR*)> dir(fdopendir(own), closedir);
  if (dir == nullptr) return names;
  while (const dirent* entry = readdir(dir.get())) {
    const std::string_view name = entry->d_name;
    if (name != "." && name != "..") names.emplace_back(name);
  }
  return names;
}

bool IsOwnAndOpen(const struct stat& file) {
  return (S_ISREG(file.st_mode) || S_ISDIR(file.st_mode)) &&
         file.st_uid == geteuid() && (file.st_mode & kAccessOfOthers) != 0;
}

bool CloseToOthers(int fd, const struct stat& file) {
  return fchmod(fd, file.st_mode & ALLPERMS & ~kAccessOfOthers) == 0;
}

// Returns false if a mode could not be changed. A directory changes after its
// contents, so the next start completes what an interrupted one has begun.
// NOLINTNEXTLINE(misc-no-recursion): a daemon's directory is a shallow tree.
bool CloseTreeToOthers(int parent, const std::string& name) {
  struct stat file = {};
  if (fstatat(parent, name.c_str(), &file, AT_SYMLINK_NOFOLLOW) != 0 ||
      !IsOwnAndOpen(file))
    return true;
  const int fd = openat(parent, name.c_str(),
                        O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
  if (fd < 0) return true;  // Another process may have deleted the file.
  const absl::Cleanup close_file = [fd] { close(fd); };
  bool closed = true;
  if (S_ISDIR(file.st_mode)) {
    for (const std::string& child : NamesInDirectory(fd))
      closed = CloseTreeToOthers(fd, child) && closed;
  }
  return CloseToOthers(fd, file) && closed;
}

bool IsSharedDirectory(const std::string& dir, const struct stat& file) {
  std::error_code missing;
  return (file.st_mode & (S_IWGRP | S_IWOTH)) != 0 ||
         std::filesystem::equivalent(dir, ".", missing) ||
         std::filesystem::equivalent(dir, Env("HOME"), missing);
}

}  // namespace

void MakePrivate(const std::string& dir, const std::vector<std::string>& own) {
  const DiskCall call(dir);
  const int fd = open(dir.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  if (fd < 0) return;
  const absl::Cleanup close_directory = [fd] { close(fd); };
  const std::vector<std::string> names = NamesInDirectory(fd);
  bool is_dedicated = !names.empty();
  bool closed = true;
  for (const std::string& name : names) {
    const bool is_own = std::ranges::any_of(own, [&](const std::string& glob) {
      return fnmatch(glob.c_str(), name.c_str(), 0) == 0;
    });
    if (is_own) {
      closed = CloseTreeToOthers(fd, name) && closed;
    } else {
      is_dedicated = false;
    }
  }
  // A volume's mount point may refuse the change, but its entries are private.
  if (struct stat file = {}; is_dedicated && fstat(fd, &file) == 0 &&
                             IsOwnAndOpen(file) &&
                             !IsSharedDirectory(dir, file))
    CloseToOthers(fd, file);
  if (!closed) {
    DILOCO_LOG(WARNING) << "other users may be able to read the files in "
                        << dir << ", because its file system refuses chmod";
  }
}

}  // namespace diloco
