// Carries a run's keys and identities into a backup, and from a backup or a run
// into a new state directory.
#ifndef COORDINATOR_OFFLINE_ACCESS_COPY_H_
#define COORDINATOR_OFFLINE_ACCESS_COPY_H_

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/io/file_system.h"

namespace diloco {

// Copies the CA's certificate, the registry, the audit logs and the encrypted
// keys. It copies no key in the clear.
absl::Status BackUpAccess(FileSystem* fs, const std::string& state_dir,
                          const std::string& backup);

// Holds the keys and identities of a restored or forked run. Read comes before
// the run is copied, so that a wrong recovery key is reported at once. A
// default AccessCopy is that of a run without TLS.
class AccessCopy {
 public:
  struct Source {
    std::string dir;  // A backup, a state directory or a store's mirror.
    // This directory knows every revocation, and may be `dir`. Without it, the
    // old keys and tokens wait for the operator's confirmation.
    std::string current;
    std::string recovery_key_dir;  // The recovery key's file may be here.
    // The new directory then gets that file. Otherwise it makes its own.
    bool keep_recovery_key = false;
    // These names of the operator's own CA need no confirmation.
    std::vector<std::string> confirmed;
  };

  static absl::StatusOr<AccessCopy> Read(const Source& source);

  absl::Status WriteTo(const std::string& state_dir) const;

  // Returns whether no operator could connect in order to confirm the others.
  bool locks_out_operators() const { return locks_out_operators_; }

  // Returns lines that tell the operator what is left to do.
  std::string Advice(const std::string& state_dir) const;

 private:
  // Adds the files of `dir`, in place of those that were read before.
  absl::Status Add(const std::string& dir, const std::string& recovery_key);

  // The contents by path. The secret keys are in the clear.
  std::map<std::string, std::string> files_;
  // If this is set, the registry awaits confirmation, except for these names.
  std::optional<std::vector<std::string>> confirmed_;
  bool needs_new_ca_ = false;
  bool locks_out_operators_ = false;
};

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_ACCESS_COPY_H_
