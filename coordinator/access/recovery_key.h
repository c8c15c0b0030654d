// Keeps a run's secret keys out of its backups and its store. Beside each key
// in STATE/security stands a copy that is encrypted with the recovery key, and
// only that copy leaves the machine. The recovery key comes from the variable
// DILOCO_RECOVERY_KEY, or else from STATE/recovery.key, as 64 hexadecimal
// digits. A key from the variable is never written to disk.
#ifndef COORDINATOR_ACCESS_RECOVERY_KEY_H_
#define COORDINATOR_ACCESS_RECOVERY_KEY_H_

#include <array>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"

namespace diloco {

inline constexpr char kRecoveryKeyVariable[] = "DILOCO_RECOVERY_KEY";

// These paths are relative to a state directory.
inline constexpr char kRecoveryKeyFile[] = "recovery.key";
inline constexpr char kCaCertificateFile[] = "security/ca.crt";
inline constexpr char kCaKeyFile[] = "security/ca.key";
inline constexpr char kFencingKeyFile[] = "security/fencing.key";
inline constexpr char kRegistryFile[] = "security/registry.json";
inline constexpr std::array kSecretKeyFiles = {kCaKeyFile, kFencingKeyFile};

// Returns the path of a secret key's encrypted copy.
inline std::string EncryptedCopyOf(const std::string& path) {
  return path + ".enc";
}

// Returns the recovery key's bytes, or "" if there is none. An empty
// `state_dir` leaves only the variable.
absl::StatusOr<std::string> FindRecoveryKey(const std::string& state_dir);

// Decrypts the copy in `dir` of `name`, which is one of kSecretKeyFiles.
// FAILED_PRECONDITION if the recovery key does not fit.
absl::StatusOr<std::string> ReadEncryptedKey(const std::string& dir,
                                             const std::string& name,
                                             const std::string& recovery_key);

// Writes the encrypted copies that are missing. It creates the recovery key if
// the run has never had one.
absl::Status EncryptKeys(const std::string& state_dir);

// Writes the secret keys from their encrypted copies. FAILED_PRECONDITION if
// the recovery key does not fit, or if it is needed and missing.
absl::Status DecryptKeys(const std::string& state_dir);

// Discards the secret keys. If the run has its own CA, it gets a new one, with
// which nobody has enrolled.
absl::Status ReplaceKeys(const std::string& state_dir);

// Tells the operator which key opens the run's backups, and to keep it.
std::string DescribeRecoveryKey(const std::string& state_dir);

}  // namespace diloco

#endif  // COORDINATOR_ACCESS_RECOVERY_KEY_H_
