#include "coordinator/access/recovery_key.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "common/base/environment.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/io/file_system.h"
#include "common/security/credentials.h"
#include "common/security/encryption.h"
#include "coordinator/access/access_control.h"

namespace diloco {
namespace {

bool HasStateFile(const std::string& state_dir, const std::string& name) {
  return FileSystem::Posix()->Exists(JoinPath(state_dir, name));
}

absl::Status RemoveStateFile(const std::string& state_dir,
                             const std::string& name) {
  return HasStateFile(state_dir, name)
             ? FileSystem::Posix()->Remove(JoinPath(state_dir, name))
             : absl::OkStatus();
}

absl::Status NeedsRecoveryKey() {
  return absl::FailedPreconditionError(
      absl::StrCat("the run's keys are encrypted; set ", kRecoveryKeyVariable,
                   " to the content of ", kRecoveryKeyFile,
                   " in the first coordinator's state directory"));
}

}  // namespace

absl::StatusOr<std::string> FindRecoveryKey(const std::string& state_dir) {
  std::string origin = kRecoveryKeyVariable;
  std::string text = Env(origin);
  if (text.empty()) {
    if (state_dir.empty() || !HasStateFile(state_dir, kRecoveryKeyFile))
      return std::string();
    origin = JoinPath(state_dir, kRecoveryKeyFile);
    ASSIGN_OR_RETURN(text, ReadFile(FileSystem::Posix(), origin));
  }
  absl::StatusOr<std::string> key = FromHex(absl::StripAsciiWhitespace(text));
  if (key.ok() && key->size() == kEncryptionKeyBytes) return key;
  return absl::InvalidArgumentError(
      origin + " must hold a recovery key, which is 64 hexadecimal digits");
}

absl::StatusOr<std::string> ReadEncryptedKey(const std::string& dir,
                                             const std::string& name,
                                             const std::string& recovery_key) {
  const std::string path = JoinPath(dir, EncryptedCopyOf(name));
  ASSIGN_OR_RETURN(const std::string encrypted,
                   ReadFile(FileSystem::Posix(), path));
  std::optional<std::string> key = Decrypt(recovery_key, name, encrypted);
  if (key.has_value()) return *std::move(key);
  return absl::FailedPreconditionError(absl::StrCat(
      "the recovery key is not this run's, or ", path, " is damaged; set ",
      kRecoveryKeyVariable, " to the run's key"));
}

absl::Status EncryptKeys(const std::string& state_dir) {
  const auto is_encrypted = [&state_dir](const char* name) {
    return HasStateFile(state_dir, EncryptedCopyOf(name));
  };
  for (const char* name : kSecretKeyFiles) {
    if (!HasStateFile(state_dir, name) || is_encrypted(name)) continue;
    ASSIGN_OR_RETURN(std::string recovery_key, FindRecoveryKey(state_dir));
    if (recovery_key.empty()) {
      // The operator has taken the key away, and counts on it.
      if (std::ranges::any_of(kSecretKeyFiles, is_encrypted))
        return NeedsRecoveryKey();
      recovery_key = RandomBytes(kEncryptionKeyBytes);
      RETURN_IF_ERROR(WritePrivateFile(JoinPath(state_dir, kRecoveryKeyFile),
                                       ToHex(recovery_key) + "\n"));
    }
    const std::string path = JoinPath(state_dir, name);
    ASSIGN_OR_RETURN(const std::string key,
                     ReadFile(FileSystem::Posix(), path));
    RETURN_IF_ERROR(WritePrivateFile(EncryptedCopyOf(path),
                                     Encrypt(recovery_key, name, key)));
  }
  return absl::OkStatus();
}

absl::Status DecryptKeys(const std::string& state_dir) {
  ASSIGN_OR_RETURN(const std::string recovery_key, FindRecoveryKey(state_dir));
  for (const char* name : kSecretKeyFiles) {
    if (!HasStateFile(state_dir, EncryptedCopyOf(name))) continue;
    if (recovery_key.empty()) {
      if (HasStateFile(state_dir, name)) continue;
      return NeedsRecoveryKey();
    }
    ASSIGN_OR_RETURN(const std::string key,
                     ReadEncryptedKey(state_dir, name, recovery_key));
    const std::string path = JoinPath(state_dir, name);
    if (ReadFile(FileSystem::Posix(), path).value_or("") != key)
      RETURN_IF_ERROR(WritePrivateFile(path, key));
  }
  return absl::OkStatus();
}

absl::Status ReplaceKeys(const std::string& state_dir) {
  {
    // A running coordinator holds this lock.
    ASSIGN_OR_RETURN(const auto lock, FileSystem::Posix()->Lock(JoinPath(
                                          state_dir, "security/.lock")));
    for (const char* name : kSecretKeyFiles) {
      RETURN_IF_ERROR(RemoveStateFile(state_dir, name));
      RETURN_IF_ERROR(RemoveStateFile(state_dir, EncryptedCopyOf(name)));
    }
    if (!HasStateFile(state_dir, kCaCertificateFile)) return absl::OkStatus();
    RETURN_IF_ERROR(RemoveStateFile(state_dir, kCaCertificateFile));
    RETURN_IF_ERROR(RemoveStateFile(state_dir, kRegistryFile));
  }
  SecurityConfig config;
  config.tls = TlsMode::kAuto;
  MetricsRegistry metrics;
  return AccessControl::Open(config, state_dir, Clock::Real(), &metrics)
      .status();
}

std::string DescribeRecoveryKey(const std::string& state_dir) {
  const bool in_file = Env(kRecoveryKeyVariable).empty() &&
                       HasStateFile(state_dir, kRecoveryKeyFile);
  return absl::StrCat(
      "the run's keys in a backup or a store open only with ",
      in_file ? JoinPath(state_dir, kRecoveryKeyFile) : "its recovery key",
      "; keep a copy off this machine, and apart from the backups");
}

}  // namespace diloco
