// Gets a worker or an aggregator its certificate and keeps it valid.
#ifndef COMMON_RPC_IDENTITY_H_
#define COMMON_RPC_IDENTITY_H_

#include <memory>
#include <string>
#include <thread>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/base/mutex.h"
#include "common/io/file_system.h"

namespace diloco {

struct IdentityOptions {
  std::string dir;
  // Each of these may be empty.
  std::string token, coordinator, name;
  absl::Duration connect_timeout;
  // The worker whose state the process continues, if there is one. A token for
  // another name is refused before it is spent.
  std::string owner = "";
};

class TlsIdentity {
 public:
  // Uses the token if it is new, and otherwise the stored credentials. All
  // later connections of the process present the result. CANCELLED: asked to
  // stop.
  static absl::StatusOr<std::unique_ptr<TlsIdentity>> Establish(
      const IdentityOptions& options);
  ~TlsIdentity();

  // If the process has failed because its certificate expired, this method
  // enrols it again with its token, and returns UNAVAILABLE so that it is
  // restarted. Otherwise it returns `failure`.
  absl::Status AfterFailure(absl::Status failure) const;

  const std::string& name() const { return name_; }
  const std::string& coordinator() const { return coordinator_; }

 private:
  TlsIdentity() = default;
  void KeepRenewing(const std::string& dir, absl::Duration valid_for);
  // Returns false when it is time to end.
  bool Pause(absl::Duration time);

  std::unique_ptr<FileLock> lock_;  // Null if the directory is shared.
  IdentityOptions options_;
  std::string name_, coordinator_;
  Mutex mu_;
  CondVar changed_;
  bool ending_ ABSL_GUARDED_BY(mu_) = false;
  std::thread renewer_;
};

}  // namespace diloco

#endif  // COMMON_RPC_IDENTITY_H_
