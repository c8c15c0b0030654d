#include "worker/python/bridge/scratch.h"

#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <functional>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/cause.h"
#include "common/base/environment.h"
#include "common/base/logging.h"
#include "common/io/file_system.h"
#include "common/security/credentials.h"
#include "common/security/token.h"
#include "worker/runtime/join.h"
#include "worker/update/identity.h"

namespace diloco {
namespace {

constexpr char kScratchRoot[] = "diloco-scratch";

// Existing directories are named after the host with its domain.
std::string FullHostName() {
  std::array<char, 256> name = {};
  gethostname(name.data(), name.size() - 1);
  return name.data();
}

std::string CredentialsIn(const std::string& scratch) {
  return JoinPath(scratch, "credentials");
}

std::string SuffixOf(const JoinToken& token) {
  return "@" + Sha256(EncodeToken(token)).Short();
}

// Returns the directories that have credentials, the last used one first.
std::vector<std::string> EnrolledDirectories() {
  std::vector<std::string> found;
  std::error_code ignored;
  for (const auto& entry :
       std::filesystem::directory_iterator(kScratchRoot, ignored)) {
    if (HasCredentials(CredentialsIn(entry.path())))
      found.push_back(entry.path());
  }
  std::ranges::stable_sort(found, std::greater(), [&](const std::string& path) {
    return std::filesystem::last_write_time(path, ignored);
  });
  return found;
}

// Credentials that cannot be read are left for the daemon to report.
bool HasOtherAuthority(const std::string& scratch, const JoinToken& token) {
  const auto credentials = LoadCredentials(CredentialsIn(scratch));
  if (!credentials.ok()) return false;
  const auto authority = InspectCertificate(credentials->authority);
  return authority.ok() && authority->fingerprint != token.authority;
}

bool SetAside(const std::string& scratch) {
  std::string kept = scratch + ".old-XXXXXX";
  if (FileSystem::Posix()->Exists(CredentialsIn(scratch)) ||
      mkdtemp(kept.data()) == nullptr ||
      std::rename(scratch.c_str(), kept.c_str()) != 0)
    return false;
  DILOCO_LOG(WARNING) << scratch
                      << " belonged to another run, and has been moved to "
                      << kept;
  return true;
}

// Replaces this host's unused directory with an idle one of the same token. The
// members of a pool share a token and may share a file system, so this is only
// for a host that the token can no longer enrol.
bool AdoptIdleDirectory(const std::string& scratch) {
  FileSystem* const fs = FileSystem::Posix();
  const absl::StatusOr<JoinToken> token = ParseToken(Env(kTokenVariable));
  if (!token.ok() || HasCredentials(CredentialsIn(scratch))) return false;
  const std::string suffix = SuffixOf(*token);
  if (!scratch.ends_with("/" + FullHostName() + suffix)) return false;
  const auto owner = LoadIdentity(fs, scratch);
  if (!owner.ok() || owner->has_value()) return false;
  for (const std::string& path : EnrolledDirectories()) {
    if (!path.ends_with(suffix)) continue;
    const auto lock = LockScratch(fs, path);
    if (!lock.ok()) continue;
    std::error_code ignored;
    std::filesystem::remove_all(scratch, ignored);
    if (std::rename(path.c_str(), scratch.c_str()) != 0) return false;
    DILOCO_LOG(WARNING) << "the token enrols no new host, so this one resumes "
                        << path << " as " << scratch;
    return true;
  }
  return false;
}

}  // namespace

std::string DefaultScratch(const std::string& name) {
  std::string plain =
      JoinPath(kScratchRoot, name.empty() ? FullHostName() : name);
  const auto is_own = [&plain](const std::string& path) {
    return path == plain || path.starts_with(plain + "@");
  };
  std::vector<std::string> enrolled = EnrolledDirectories();
  const absl::StatusOr<JoinToken> token = ParseToken(Env(kTokenVariable));
  if (!token.ok()) {
    const auto own = std::ranges::find_if(enrolled, is_own);
    return own == enrolled.end() ? plain : *own;
  }
  const std::string suffix = SuffixOf(*token);
  if (HasCredentials(CredentialsIn(plain + suffix))) return plain + suffix;
  std::erase_if(enrolled, [&token](const std::string& path) {
    return HasOtherAuthority(path, *token);
  });
  // A worker that is invited again has a new token.
  const auto found = std::ranges::find_if(enrolled, is_own);
  if (found != enrolled.end()) return *found;
  const bool is_taken = HasCredentials(CredentialsIn(plain));
  return name.empty() || is_taken ? plain + suffix : plain;
}

absl::Status HandleScratchFailure(const absl::Status& failure,
                                  const std::string& scratch, bool is_default) {
  if (is_default && absl::IsPermissionDenied(failure) &&
      AdoptIdleDirectory(scratch))
    return WithCause(Cause::kOtherRun, failure);
  const Cause cause = CauseOf(failure);
  if (cause == Cause::kScratchLocked && is_default) {
    return {failure.code(),
            absl::StrCat(failure.message(),
                         ". Each worker on a machine needs its own name= "
                         "(DILOCO_NAME)")};
  }
  if (cause != Cause::kOtherRun || (is_default && SetAside(scratch)))
    return failure;
  return {failure.code(),
          absl::StrCat(failure.message(),
                       ". In Python, pass scratch= or remove ", scratch)};
}

}  // namespace diloco
