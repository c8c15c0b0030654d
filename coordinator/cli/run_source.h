// Opens the run that an offline command names, by its state directory or its
// run file. For a run in a store it makes a temporary mirror, because a
// coordinator may be using the one in the state directory.
#ifndef COORDINATOR_CLI_RUN_SOURCE_H_
#define COORDINATOR_CLI_RUN_SOURCE_H_

#include <memory>
#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "coordinator/cli/new_owner.h"
#include "coordinator/remote/store_run.h"

namespace diloco {

class RunSource {
 public:
  enum Need {
    kJournal,  // The command reads only the journal, so a cache will do.
    kObjects,
    kSecrets,  // The command needs the objects and the run's keys.
  };

  // The mirror is made in `temporary`, or else in TMPDIR.
  static absl::StatusOr<std::unique_ptr<RunSource>> Open(
      const std::string& path, Need need, const std::string& temporary = "");
  ~RunSource();

  // Returns the state directory or the temporary mirror.
  const std::string& dir() const { return dir_; }
  // Returns the state directory, also if dir() is a mirror.
  const std::string& state_dir() const { return state_dir_; }
  // Returns null unless dir() is a temporary mirror.
  StoreRun* store() const { return store_.get(); }
  // Returns the objects of a run in a store, or of its backup. Returns null for
  // a local run.
  Bucket* bucket() const {
    return store_ != nullptr ? store_->bucket.get() : backup_.get();
  }

 private:
  RunSource() = default;

  std::string dir_, state_dir_;
  bool temporary_ = false;
  std::unique_ptr<StoreRun> store_;
  std::unique_ptr<Bucket> backup_;
  std::optional<KeepOwner> owner_;
};

// The commands that use RunSource add this to their help.
inline constexpr char kRunSourceHelp[] =
    "\nDIR may also be the run file, which finds a run in a store.\n";

}  // namespace diloco

#endif  // COORDINATOR_CLI_RUN_SOURCE_H_
