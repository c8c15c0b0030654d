// Changes the owner of a state directory that root has written, so that the
// coordinator's user can still use it.
#ifndef COORDINATOR_CLI_NEW_OWNER_H_
#define COORDINATOR_CLI_NEW_OWNER_H_

#include <sys/stat.h>

#include <string>

#include "absl/status/status.h"

namespace diloco {

class NewOwner {
 public:
  // Construct it before `dir` is written. It records the owner of `dir`, or of
  // the nearest directory above it that exists.
  explicit NewOwner(std::string dir);
  ~NewOwner();
  NewOwner(const NewOwner&) = delete;
  NewOwner& operator=(const NewOwner&) = delete;

  // Gives `dir` and everything in it to that owner, if this process runs as
  // root. Parent directories that were created for `dir` are included. Call it
  // after the last write.
  absl::Status Apply() const;

 private:
  const std::string dir_;
  // `name_` in this directory is the tree whose owner changes. The descriptor
  // stays open, because the new owner could redirect the path in the meantime.
  int parent_ = -1;
  std::string name_;
  struct stat owner_ = {};
};

// Applies a NewOwner when it goes out of scope, however the command ends.
class KeepOwner {
 public:
  explicit KeepOwner(const std::string& dir) : owner_(dir + "/.") {}
  ~KeepOwner();

 private:
  const NewOwner owner_;
};

}  // namespace diloco

#endif  // COORDINATOR_CLI_NEW_OWNER_H_
