#include "coordinator/offline/access_copy.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/environment.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/security/credentials.h"
#include "coordinator/access/recovery_key.h"
#include "coordinator/access/registry_file.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

using FileContents = std::map<std::string, std::string>;

// Returns the files in `dir`/`folder`, by their paths below `dir`.
absl::StatusOr<FileContents> ReadFolder(FileSystem* fs, const std::string& dir,
                                        const std::string& folder) {
  FileContents files;
  if (!fs->Exists(JoinPath(dir, folder))) return files;
  ASSIGN_OR_RETURN(const auto names, fs->List(JoinPath(dir, folder)));
  for (const std::string& name : names) {
    if (name.starts_with('.')) continue;
    const std::string path = JoinPath(folder, name);
    ASSIGN_OR_RETURN(files[path], ReadFile(fs, JoinPath(dir, path)));
  }
  return files;
}

// Returns nothing if the registry in `dir` is damaged or missing. That is safe,
// because everyone then waits for confirmation.
absl::StatusOr<std::optional<Registry>> ReadUnlessLost(const std::string& dir) {
  absl::StatusOr<Registry> registry =
      ReadRegistry(JoinPath(dir, kRegistryFile));
  if (registry.ok()) return std::optional<Registry>(*std::move(registry));
  if (!absl::IsDataLoss(registry.status()) &&
      !absl::IsNotFound(registry.status()))
    return registry.status();
  DILOCO_LOG(WARNING) << JoinPath(dir, kRegistryFile)
                      << " is damaged or missing, so its tokens and "
                         "revocations are lost";
  return std::optional<Registry>();
}

// Returns whether `current` knows the revocations since `dir` was copied, and
// fails if it is no later state of that run. A registry never forgets an
// invitation, so a later one has them all.
absl::StatusOr<bool> KnowsRevocations(const std::string& current,
                                      const std::string& dir) {
  FileSystem* const fs = FileSystem::Posix();
  if (fs->Exists(JoinPath(current, kBackupMark))) {
    return absl::InvalidArgumentError(
        current + " is a backup, which cannot know later revocations");
  }
  if (!fs->Exists(JoinPath(current, "security"))) {
    return absl::InvalidArgumentError(
        current + " is not the state directory of a run with TLS");
  }
  ASSIGN_OR_RETURN(const std::optional<Registry> later,
                   ReadUnlessLost(current));
  const Registry earlier =
      ReadRegistry(JoinPath(dir, kRegistryFile)).value_or(Registry());
  const auto ca = [fs](const std::string& of) {
    return ReadFile(fs, JoinPath(of, kCaCertificateFile)).value_or("");
  };
  if (ca(current) == ca(dir) &&
      std::ranges::all_of(earlier.invitations, [&later](const auto& entry) {
        return !later.has_value() || later->invitations.contains(entry.first);
      }))
    return later.has_value();
  return absl::InvalidArgumentError(absl::StrCat(
      current, " has another CA than ", dir, ", or is older than it"));
}

}  // namespace

absl::Status BackUpAccess(FileSystem* fs, const std::string& state_dir,
                          const std::string& backup) {
  ASSIGN_OR_RETURN(const FileContents files,
                   ReadFolder(fs, state_dir, "security"));
  for (const auto& [path, content] : files) {
    // The operator may keep other files there, such as the keys of `tls:
    // files`.
    if (path == kCaCertificateFile || path == kRegistryFile ||
        path.ends_with(".enc") || path.contains(".log"))
      RETURN_IF_ERROR(WritePrivateFile(JoinPath(backup, path), content));
  }
  return absl::OkStatus();
}

absl::Status AccessCopy::Add(const std::string& dir,
                             const std::string& recovery_key) {
  ASSIGN_OR_RETURN(FileContents files,
                   ReadFolder(FileSystem::Posix(), dir, "security"));
  for (const char* name : kSecretKeyFiles) {
    if (files.erase(EncryptedCopyOf(name)) == 0 || files.contains(name) ||
        recovery_key.empty())
      continue;
    ASSIGN_OR_RETURN(files[name], ReadEncryptedKey(dir, name, recovery_key));
  }
  files.merge(files_);
  files_ = std::move(files);
  return absl::OkStatus();
}

absl::StatusOr<AccessCopy> AccessCopy::Read(const Source& source) {
  FileSystem* const fs = FileSystem::Posix();
  AccessCopy copy;
  const bool has_current = !source.current.empty() &&
                           fs->Exists(JoinPath(source.current, "security"));
  if (!has_current && !fs->Exists(JoinPath(source.dir, "security")))
    return copy;
  ASSIGN_OR_RETURN(const std::string recovery_key,
                   FindRecoveryKey(source.recovery_key_dir));
  RETURN_IF_ERROR(copy.Add(source.dir, recovery_key));
  bool knows_revocations = false;
  if (!source.current.empty()) {
    ASSIGN_OR_RETURN(knows_revocations,
                     KnowsRevocations(source.current, source.dir));
    RETURN_IF_ERROR(copy.Add(source.current, recovery_key));
    ASSIGN_OR_RETURN(FileContents credentials,
                     ReadFolder(fs, source.current, kLocalOperator));
    // Until the new coordinator has written its own address, a command that is
    // meant for it must not reach the old one.
    if (!credentials.empty())
      credentials[JoinPath(kLocalOperator, "coordinator")] = "127.0.0.1:0\n";
    copy.files_.merge(credentials);
  }
  if (source.keep_recovery_key && !recovery_key.empty() &&
      Env(kRecoveryKeyVariable).empty())
    copy.files_[kRecoveryKeyFile] = ToHex(recovery_key) + "\n";
  const bool has_ca = copy.files_.contains(kCaCertificateFile);
  copy.needs_new_ca_ = has_ca && !copy.files_.contains(kCaKeyFile);
  if (copy.needs_new_ca_ || knows_revocations) return copy;
  std::optional<Registry> stored;
  if (source.dir != source.current) {
    ASSIGN_OR_RETURN(stored, ReadUnlessLost(source.dir));
  }
  const Registry registry = stored.value_or(Registry());
  copy.files_.erase(kRegistryFile);
  if (stored.has_value()) {
    ASSIGN_OR_RETURN(copy.files_[kRegistryFile],
                     ReadFile(fs, JoinPath(source.dir, kRegistryFile)));
  }
  if (has_ca && !source.confirmed.empty()) {
    return absl::InvalidArgumentError(
        "--confirm is for `tls: files`; start this run, and then use dilococtl "
        "confirm");
  }
  copy.confirmed_ = source.confirmed;
  // A coordinator that has the CA's key issues new credentials to its operator.
  copy.locks_out_operators_ = !has_ca && source.confirmed.empty() &&
                              !registry.identities.contains(kLocalOperator);
  return copy;
}

absl::Status AccessCopy::WriteTo(const std::string& state_dir) const {
  if (files_.empty()) return absl::OkStatus();
  for (const auto& [path, content] : files_)
    RETURN_IF_ERROR(WritePrivateFile(JoinPath(state_dir, path), content));
  if (needs_new_ca_) RETURN_IF_ERROR(ReplaceKeys(state_dir));
  if (confirmed_.has_value()) {
    const std::string path = JoinPath(state_dir, kRegistryFile);
    Registry registry;
    if (files_.contains(kRegistryFile)) {
      ASSIGN_OR_RETURN(registry, ReadRegistry(path));
    }
    registry.AwaitConfirmation();
    for (const std::string& name : *confirmed_) {
      registry.Confirm(name);
      registry.confirmed_names.insert(name);
    }
    RETURN_IF_ERROR(WriteRegistry(path, registry));
  }
  return EncryptKeys(state_dir);
}

std::string AccessCopy::Advice(const std::string& state_dir) const {
  if (files_.empty()) return "";
  std::string advice;
  if (needs_new_ca_) {
    advice = absl::StrCat(
        "warning: without the recovery key, the run has a new CA. Each site "
        "must delete scratch/credentials, and needs a new invitation. To keep "
        "the old CA instead, delete the result, set ",
        kRecoveryKeyVariable, ", and repeat this command.\n");
  } else if (confirmed_.has_value()) {
    advice =
        "A copy does not know later revocations, so everyone waits for your "
        "confirmation. Start the coordinator, check `dilococtl identities`, "
        "and run `dilococtl confirm NAME` for each name that you have not "
        "revoked or replaced since.\n";
  }
  return absl::StrCat(advice, "note: ", DescribeRecoveryKey(state_dir), "\n");
}

}  // namespace diloco
