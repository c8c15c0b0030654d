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

  // Gives `dir` and everything in it to that owner, if this process is root's.
  absl::Status Apply() const;

 private:
  const std::string dir_;
  struct stat owner_ = {};
};

}  // namespace diloco

#endif  // COORDINATOR_CLI_NEW_OWNER_H_
