// Authorises calls, and issues and revokes certificates. Every change is
// durable before it is answered.
#ifndef COORDINATOR_ACCESS_ACCESS_CONTROL_H_
#define COORDINATOR_ACCESS_ACCESS_CONTROL_H_

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/io/file_system.h"
#include "common/security/token.h"
#include "coordinator/access/audit_log.h"
#include "coordinator/access/authority.h"
#include "coordinator/access/connection_limits.h"
#include "coordinator/access/registry.h"

namespace diloco {

// AccessControl is thread-safe. It refuses a caller with PERMISSION_DENIED and
// a message that says what to do.
class AccessControl {
 public:
  static absl::StatusOr<std::unique_ptr<AccessControl>> Open(
      const SecurityConfig& config, const std::string& state_dir, Clock* clock,
      MetricsRegistry* metrics);

  // Makes the checks of Open, and changes no file. Returns nullopt if Open
  // would create a CA.
  static absl::StatusOr<std::optional<Authority>> Preview(
      const SecurityConfig& config, const std::string& state_dir,
      absl::Time now);

  // Records the address, and writes the local operator's credentials to
  // STATE/operator unless valid ones for this address are there. Call it before
  // serving, and again with the actual port if the port was 0.
  absl::Status SetListenAddress(const std::string& address);

  // The next four methods check a caller, and never wait for the disk. The TLS
  // handshake proves only that the caller holds the certificate's key, so
  // Identify verifies the certificate and Authorise checks revocation, expiry
  // and role.
  absl::StatusOr<CertificateInfo> Identify(const std::string& certificate);
  absl::Status Authorise(const CertificateInfo& caller,
                         absl::string_view method);
  absl::Status CheckSecret(const std::string& secret) const;
  // Returns the invitation of `secret`, unless it is revoked, used up or
  // expired.
  absl::StatusOr<Invitation> OpenInvitation(const std::string& secret) const;

  // Stores `invitation` and returns its token. An empty `address` means the
  // first of security.hosts. A name in use is ALREADY_EXISTS, unless the
  // invitation replaces it. The name's open tokens are then withdrawn.
  absl::StatusOr<JoinToken> Invite(const Invitation& invitation,
                                   std::string address);
  // Enrol and Renew return a certificate. Renew returns "" if the caller should
  // keep its current one. If `expected` is not empty, Enrol spends the token
  // only on that name.
  absl::StatusOr<std::string> Enrol(const std::string& secret,
                                    const std::string& signing_request,
                                    const std::string& member,
                                    const std::string& expected = "");
  absl::StatusOr<std::string> Renew(const CertificateInfo& caller);
  absl::StatusOr<std::vector<std::string>> Revoke(const std::string& name);
  // After a restore, confirms a name or a pool, or everyone if `name` is empty.
  // Of a name's keys, only the newest that is known or has called is confirmed.
  // Returns the names that were waiting.
  absl::StatusOr<std::set<std::string>> Confirm(const std::string& name);

  // Registers a callback for each name that Revoke withdraws. The callback must
  // not block. Call this before serving.
  void OnRevoked(std::function<void(const std::string& name)> revoked) {
    on_revoked_ = std::move(revoked);
  }

  // Registers a callback that copies the registry's file elsewhere. A change
  // then takes effect only once `copy` has succeeded. Call this before serving.
  void CopyChangesWith(std::function<absl::Status()> copy) {
    copy_ = std::move(copy);
  }

  // With `tls: files`, reads the server's certificate and key again, and
  // returns whether server() has changed. Files that clients would refuse are
  // logged once, and change nothing. Only one thread at a time may call it.
  bool ReloadServer();

  std::shared_ptr<const Registry> registry() const;
  // Returns the registry, completed from the certificates that callers have
  // presented since startup. The registry itself lacks those of the operator's
  // own CA, and those issued after the backup that was restored.
  Registry RegistryWithCallers() const;
  CertifiedKey server() const;
  const std::string& fencing_key() const { return fencing_key_; }
  // Returns when the server's or the CA's certificate expires, whichever is
  // first.
  absl::Time expiry() const;
  ConnectionLimits& connections() { return connections_; }
  AuditLog& audit() { return audit_; }
  absl::Time now() const { return clock_->WallTime(); }

 private:
  AccessControl(SecurityConfig config, const std::string& state_dir,
                Clock* clock, MetricsRegistry* metrics);

  // Commit stores a changed registry, and then publishes it to the calls.
  absl::Status Commit(const Registry& changed)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(change_mu_);
  absl::Status Store(const Registry& changed)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(change_mu_);
  void Publish(const Registry& changed)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(change_mu_);
  // Issues a certificate and records its start in `identity`, which the caller
  // must then commit.
  absl::StatusOr<std::string> Certify(const std::string& name,
                                      Identity& identity,
                                      const std::string& public_key) const;
  absl::StatusOr<CertifiedKey> OperatorKey();
  absl::Status CheckRenewal(const Authority& renewed) const;
  void UseServer(const Authority& authority);
  void NoteWaiting(const std::string& name, const Identity& presented);
  bool IsConnected(const std::string& name) const;

  const SecurityConfig config_;
  const std::string dir_, operator_dir_;
  Clock* const clock_;
  AuditLog audit_;
  ConnectionLimits connections_;
  std::unique_ptr<FileLock> lock_;
  // The authority as it was at startup. server() may be newer.
  Authority authority_;
  std::string fencing_key_;
  Gauge* expiry_metric_ = nullptr;
  std::function<void(const std::string&)> on_revoked_;
  std::function<absl::Status()> copy_;
  // The PEM text that ReloadServer last loaded, and the result of its last
  // check. No other method uses them.
  std::string loaded_files_;
  absl::Status reload_problem_;

  Mutex change_mu_;  // Held while the registry is written.
  std::string public_address_ ABSL_GUARDED_BY(change_mu_);
  mutable Mutex mu_;
  CertifiedKey server_ ABSL_GUARDED_BY(mu_);
  absl::Time expiry_ ABSL_GUARDED_BY(mu_);
  std::shared_ptr<const Registry> registry_ ABSL_GUARDED_BY(mu_);
  std::map<std::string, CertificateInfo> verified_ ABSL_GUARDED_BY(mu_);
  // The longest-lived certificate that each name was admitted with.
  std::map<std::string, Identity> callers_ ABSL_GUARDED_BY(mu_);
  // The newest certificate of each name that has waited for confirmation.
  std::map<std::string, Identity> waiting_ ABSL_GUARDED_BY(mu_);
  std::map<std::string, Instant> last_call_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_ACCESS_ACCESS_CONTROL_H_
