// The run that an offline command names: a state directory, or a run file. For
// a run in a store it makes a temporary mirror, since a coordinator may be
// using its own.
#ifndef COORDINATOR_CLI_RUN_SOURCE_H_
#define COORDINATOR_CLI_RUN_SOURCE_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "coordinator/remote/store_run.h"

namespace diloco {

class RunSource {
 public:
  enum Need {
    kJournal,  // The cache of a store is enough.
    kObjects,
    kSecrets,  // The objects, and the run's keys.
  };

  // The mirror is made in `temporary`, or else in TMPDIR.
  static absl::StatusOr<std::unique_ptr<RunSource>> Open(
      const std::string& path, Need need, const std::string& temporary = "");
  ~RunSource();

  // A state directory, or a mirror.
  const std::string& dir() const { return dir_; }
  // Null unless dir() is a temporary mirror.
  StoreRun* store() const { return store_.get(); }
  // The objects of a run in a store, or of its backup. Null for a local run.
  Bucket* bucket() const {
    return store_ != nullptr ? store_->bucket.get() : backup_.get();
  }

 private:
  RunSource() = default;

  std::string dir_;
  bool temporary_ = false;
  std::unique_ptr<StoreRun> store_;
  std::unique_ptr<Bucket> backup_;
};

// For the help of the commands that use it.
inline constexpr char kRunSourceHelp[] =
    "\nDIR may also be the run file, which finds a run in a store.\n";

}  // namespace diloco

#endif  // COORDINATOR_CLI_RUN_SOURCE_H_
