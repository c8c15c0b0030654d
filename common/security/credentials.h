// Loads and saves a client's credentials. Credentials are a directory with
// ca.crt, tls.crt, tls.key and, optionally, the coordinator's address in the
// file `coordinator`.
#ifndef COMMON_SECURITY_CREDENTIALS_H_
#define COMMON_SECURITY_CREDENTIALS_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/security/certificate.h"

namespace diloco {

struct Credentials {
  std::string authority;
  CertifiedKey identity;  // Empty until enrolment.
  std::string coordinator;
};

bool HasCredentials(const std::string& dir);
// Returns INVALID_ARGUMENT, with the file's name, if one is missing or invalid.
absl::StatusOr<Credentials> LoadCredentials(const std::string& dir);
absl::Status SaveCredentials(const std::string& dir,
                             const Credentials& credentials);

// Replaces a file atomically and durably. The file has mode 0600 from the
// moment it is created.
absl::Status WritePrivateFile(const std::string& path,
                              absl::string_view content);
absl::StatusOr<std::string> ReadPemFile(const std::string& path);

}  // namespace diloco

#endif  // COMMON_SECURITY_CREDENTIALS_H_
