#include "coordinator/cli/new_owner.h"

#include <dirent.h>
#include <fcntl.h>
#include <unistd.h>

#include <cerrno>
#include <memory>
#include <string_view>
#include <utility>

#include "common/base/logging.h"
#include "common/io/file_system.h"

namespace diloco {
namespace {

// Follows no link, because the new owner may be changing the directories above.
// Returns false with errno set.
// NOLINTNEXTLINE(misc-no-recursion): a state directory is a shallow tree.
bool GiveTree(int parent, const char* name, const struct stat& owner) {
  const int fd =
      openat(parent, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
  if (fd >= 0) {
    const std::unique_ptr<DIR, int (*)(DIR*)> dir(fdopendir(fd), closedir);
    if (dir == nullptr) return false;
    while (const dirent* entry = readdir(dir.get())) {
      const std::string_view child = entry->d_name;
      if (child != "." && child != ".." && !GiveTree(fd, entry->d_name, owner))
        return false;
    }
  }
  // A running coordinator may have deleted the file meanwhile.
  struct stat file = {};
  if (fstatat(parent, name, &file, AT_SYMLINK_NOFOLLOW) != 0)
    return errno == ENOENT;
  return file.st_uid != 0 || fchownat(parent, name, owner.st_uid, owner.st_gid,
                                      AT_SYMLINK_NOFOLLOW) == 0;
}

}  // namespace

NewOwner::NewOwner(std::string dir) : dir_(std::move(dir)) {
  for (std::string at = dir_; parent_ < 0; at = DirName(at)) {
    // A slash at the end would make the kernel follow a link.
    while (at.size() > 1 && at.back() == '/') at.pop_back();
    if (DirName(at) == at) return;
    name_ = at.substr(at.rfind('/') + 1);
    const std::string above = DirName(at);
    parent_ = open(above.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (parent_ < 0 && errno != ENOENT) return;
  }
  if (fstatat(parent_, name_.c_str(), &owner_, AT_SYMLINK_NOFOLLOW) != 0)
    fstat(parent_, &owner_);
}

NewOwner::~NewOwner() {
  if (parent_ >= 0) close(parent_);
}

absl::Status NewOwner::Apply() const {
  if (geteuid() != 0 || owner_.st_uid == 0 ||
      GiveTree(parent_, name_.c_str(), owner_)) {
    return absl::OkStatus();
  }
  return absl::ErrnoToStatus(
      errno, dir_ +
                 " is complete, but still belongs to root; give it to the "
                 "coordinator's user with chown -R");
}

KeepOwner::~KeepOwner() {
  if (const absl::Status given = owner_.Apply(); !given.ok()) {
    DILOCO_LOG(WARNING) << given.message();
  }
}

}  // namespace diloco
