// Obtains and renews the credentials in a directory. Each function makes one
// attempt, and is safe to repeat.
#ifndef COMMON_RPC_ENROLMENT_H_
#define COMMON_RPC_ENROLMENT_H_

#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/io/file_system.h"
#include "common/security/credentials.h"
#include "common/security/token.h"

namespace diloco {

struct Enrolled {
  Credentials credentials;
  CertificateInfo certificate;
  // The certificate's remaining validity, by the coordinator's clock.
  absl::Duration valid_for;
  absl::Duration clock_ahead;  // This machine's clock minus the coordinator's.
};

// The CA that the token pins, once the server's certificate has proved valid.
absl::StatusOr<std::string> FetchPinnedAuthority(const JoinToken& token);

// Fails if `dir` holds credentials of another run.
absl::Status CheckSameAuthority(const JoinToken& token, const std::string& dir);

// Sends the secret only to a server that the token's CA has certified. `name`
// tells the members of a pool apart. If `expected` is not empty, a token for
// another name is refused and stays valid.
absl::StatusOr<Enrolled> Enrol(const JoinToken& token, const std::string& name,
                               const std::string& dir,
                               const std::string& expected = "");

// Whoever spends a token into `dir` must hold this lock, or two processes would
// overwrite each other's key.
absl::StatusOr<std::unique_ptr<FileLock>> LockCredentials(
    const std::string& dir);

// An empty `address` means the stored one. A certificate from the operator's
// own CA is only checked.
absl::StatusOr<Enrolled> RenewCredentials(const std::string& dir,
                                          const std::string& address);

}  // namespace diloco

#endif  // COMMON_RPC_ENROLMENT_H_
