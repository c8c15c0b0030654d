// Holds a run's invitations and identities as a plain value, without I/O. Times
// are Unix seconds.
#ifndef COORDINATOR_ACCESS_REGISTRY_H_
#define COORDINATOR_ACCESS_REGISTRY_H_

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "absl/status/statusor.h"

namespace diloco {

// The credentials in STATE/operator are issued to this name.
inline constexpr char kLocalOperator[] = "operator";

struct Invitation {
  std::string name, role;
  uint64_t uses = 1, used = 0;
  int64_t expires = 0;
  bool cancelled = false;
  // The token may take its name from the present holder.
  bool replaces = false;
  bool unconfirmed = false;  // See Registry::AwaitConfirmation.

  bool operator==(const Invitation&) const = default;

  // Returns whether it is neither revoked, used up nor expired.
  bool IsOpen(int64_t now) const {
    return !cancelled && used < uses && now < expires;
  }
  // Fails unless it is open and confirmed.
  absl::Status CheckOpen(int64_t now) const;
};

struct Identity {
  std::string role;
  std::string key;         // A hash of the public key.
  std::string invitation;  // A key of Registry::invitations.
  // The expiry of the key's newest certificate, in Unix seconds.
  int64_t expires = 0;
  bool revoked = false;
  // The latest start of validity of any certificate under this name, in Unix
  // seconds; 0 if unknown.
  int64_t issued = 0;
  // The start of validity, in Unix seconds, that a certificate would have had
  // if it had been issued when the name was last revoked; 0 if it never was. A
  // new enrolment keeps this value.
  int64_t revoked_until = 0;
  bool unconfirmed = false;  // See Registry::AwaitConfirmation.

  bool operator==(const Identity&) const = default;

  bool IsValid(int64_t now) const { return !revoked && now <= expires; }
};

struct Registry {
  // The key is a hash of the invitation's secret.
  std::map<std::string, Invitation> invitations;
  std::map<std::string, Identity> identities;  // The key is the name.

  // While this is set, an unknown key needs confirmation too.
  bool restored = false;
  // These names are confirmed with any key, since the operator's own CA may
  // replace their keys.
  std::set<std::string> confirmed_names;

  bool operator==(const Registry&) const = default;

  // Returns ALREADY_EXISTS if `name` has a valid certificate or an open token,
  // or is a pool with valid members.
  absl::Status CheckUnused(const std::string& name, int64_t now) const;

  // A restored registry lacks the later revocations. After this call, Check and
  // Enrol answer every earlier key and token with UNAVAILABLE and kRecovering,
  // on which a worker waits.
  void AwaitConfirmation();

  // Confirms the keys and tokens of a name or a pool, or all of them if `name`
  // is empty. Returns the names that were waiting.
  std::set<std::string> Confirm(const std::string& name);

  // Spends one use of `wanted.invitation`, which must exist, and returns the
  // identity's name. `member` distinguishes the members of a pool, which is an
  // invitation with several uses.
  absl::StatusOr<std::string> Enrol(Identity wanted, const std::string& member,
                                    int64_t now);

  // Revokes an identity, or all members of a pool, and cancels the tokens that
  // they enrolled with. `issued` is the start of validity that a certificate
  // issued now would have. Returns the revoked names that the registry knew.
  std::vector<std::string> Revoke(const std::string& name, int64_t issued);

  // Returns PERMISSION_DENIED if a certificate of the run's CA is revoked,
  // replaced or expired. A name that never enrolled is accepted: the operator's
  // own CA issued its certificate, or it enrolled after the backup that was
  // restored. An unknown key is accepted too if its certificate is newer than
  // all that the registry knows for the name, since it replaced them after such
  // a backup. Both need confirmation while `restored` is set, and so does a
  // key of the run's own CA that is not a worker's.
  absl::Status Check(const std::string& name, const Identity& presented,
                     int64_t now) const;
};

}  // namespace diloco

#endif  // COORDINATOR_ACCESS_REGISTRY_H_
