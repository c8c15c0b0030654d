#include "coordinator/offline/access_copy.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/environment.h"
#include "common/base/ids.h"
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

// A registry never forgets an invitation, so a later one has them all.
absl::Status CheckIsLater(const std::string& current, const std::string& dir) {
  FileSystem* const fs = FileSystem::Posix();
  if (fs->Exists(JoinPath(current, kBackupMark))) {
    return absl::InvalidArgumentError(
        current + " is a backup, which cannot know later revocations");
  }
  ASSIGN_OR_RETURN(const Registry later,
                   ReadRegistry(JoinPath(current, kRegistryFile)));
  const Registry earlier =
      ReadRegistry(JoinPath(dir, kRegistryFile)).value_or(Registry());
  const auto ca = [fs](const std::string& of) {
    return ReadFile(fs, JoinPath(of, kCaCertificateFile)).value_or("");
  };
  if (ca(current) == ca(dir) &&
      std::ranges::all_of(earlier.invitations, [&later](const auto& entry) {
        return later.invitations.contains(entry.first);
      }))
    return absl::OkStatus();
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
  if (!source.current.empty()) {
    RETURN_IF_ERROR(CheckIsLater(source.current, source.dir));
    RETURN_IF_ERROR(copy.Add(source.current, recovery_key));
    ASSIGN_OR_RETURN(FileContents credentials,
                     ReadFolder(fs, source.current, kLocalOperator));
    copy.files_.merge(credentials);
  }
  if (source.keep_recovery_key && !recovery_key.empty() &&
      Env(kRecoveryKeyVariable).empty())
    copy.files_[kRecoveryKeyFile] = ToHex(recovery_key) + "\n";
  const bool has_ca = copy.files_.contains(kCaCertificateFile);
  copy.needs_new_ca_ = has_ca && !copy.files_.contains(kCaKeyFile);
  if (copy.needs_new_ca_ || !source.current.empty()) return copy;
  ASSIGN_OR_RETURN(const Registry registry,
                   ReadRegistry(JoinPath(source.dir, kRegistryFile)));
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
    ASSIGN_OR_RETURN(Registry registry, ReadRegistry(path));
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
