// Keeps a state directory that root makes usable for the coordinator's user.
#ifndef COORDINATOR_CLI_NEW_OWNER_H_
#define COORDINATOR_CLI_NEW_OWNER_H_

#include <sys/stat.h>

#include <string>

#include "absl/status/status.h"

namespace diloco {

class NewOwner {
 public:
  // Call it before `dir` is written. The owner is that of `dir`, or of the
  // nearest directory above it that exists.
  explicit NewOwner(std::string dir);
  ~NewOwner();
  NewOwner(const NewOwner&) = delete;
  NewOwner& operator=(const NewOwner&) = delete;

  // Gives `dir` and everything in it to that owner, if this process is root's.
  // Directories that were made on the way to `dir` go with it. Call it after
  // the last write.
  absl::Status Apply() const;

 private:
  const std::string dir_;
  // The tree to give away is `name_` in this directory. It stays open, because
  // the new owner could make its path lead elsewhere.
  int parent_ = -1;
  std::string name_;
  struct stat owner_ = {};
};

}  // namespace diloco

#endif  // COORDINATOR_CLI_NEW_OWNER_H_
