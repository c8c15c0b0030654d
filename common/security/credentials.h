// A client's credentials: a directory with ca.crt, tls.crt, tls.key and,
// optionally, the address in `coordinator`.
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
// INVALID_ARGUMENT names the file.
absl::StatusOr<Credentials> LoadCredentials(const std::string& dir);
absl::Status SaveCredentials(const std::string& dir,
                             const Credentials& credentials);

// Replaces a file atomically and durably. It has mode 0600 from its first byte.
absl::Status WritePrivateFile(const std::string& path,
                              absl::string_view content);
absl::StatusOr<std::string> ReadPemFile(const std::string& path);

}  // namespace diloco

#endif  // COMMON_SECURITY_CREDENTIALS_H_
