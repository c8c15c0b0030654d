#include "common/security/credentials.h"

#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/io/file_system.h"

namespace diloco {

bool HasCredentials(const std::string& dir) {
  return FileSystem::Posix()->Exists(JoinPath(dir, "tls.crt"));
}

absl::StatusOr<Credentials> LoadCredentials(const std::string& dir) {
  Credentials loaded;
  ASSIGN_OR_RETURN(loaded.authority, ReadPemFile(JoinPath(dir, "ca.crt")));
  ASSIGN_OR_RETURN(loaded.identity.chain,
                   ReadPemFile(JoinPath(dir, "tls.crt")));
  ASSIGN_OR_RETURN(loaded.identity.key, ReadPemFile(JoinPath(dir, "tls.key")));
  RETURN_IF_ERROR(WithContext(InspectCertificate(loaded.authority).status(),
                              JoinPath(dir, "ca.crt")));
  RETURN_IF_ERROR(WithContext(InspectKey(loaded.identity).status(),
                              JoinPath(dir, "tls.crt and tls.key")));
  loaded.coordinator = ReadPemFile(JoinPath(dir, "coordinator")).value_or("");
  absl::StripAsciiWhitespace(&loaded.coordinator);
  return loaded;
}

absl::Status SaveCredentials(const std::string& dir,
                             const Credentials& credentials) {
  // The certificate is last, because it marks the directory as complete.
  const std::pair<const char*, std::string> files[] = {
      {"ca.crt", credentials.authority},
      {"coordinator", credentials.coordinator + "\n"},
      {"tls.key", credentials.identity.key},
      {"tls.crt", credentials.identity.chain}};
  for (const auto& [name, content] : files) {
    const std::string path = JoinPath(dir, name);
    if (ReadPemFile(path).value_or("") == content) continue;
    RETURN_IF_ERROR(WritePrivateFile(path, content));
  }
  return absl::OkStatus();
}

absl::Status WritePrivateFile(const std::string& path,
                              absl::string_view content) {
  FileSystem* const fs = FileSystem::Posix();
  RETURN_IF_ERROR(fs->CreateDirs(DirName(path)));
  std::string draft = JoinPath(DirName(path), ".draft-XXXXXX");
  const int created = mkstemp(draft.data());
  if (created < 0) {
    const int error = errno;
    return absl::Status(
        error == ENOSPC || error == EDQUOT
            ? absl::StatusCode::kResourceExhausted
            : absl::StatusCode::kInternal,
        absl::StrCat("cannot create ", path, ": ", std::strerror(error)));
  }
  close(created);
  absl::Status written = [&]() -> absl::Status {
    ASSIGN_OR_RETURN(const auto file, fs->OpenForWrite(draft));
    RETURN_IF_ERROR(file->WriteAt(0, content));
    RETURN_IF_ERROR(file->Sync());
    return fs->Rename(draft, path);
  }();
  if (written.ok()) return fs->SyncDir(DirName(path));
  fs->Remove(draft).IgnoreError();
  return written;
}

absl::StatusOr<std::string> ReadPemFile(const std::string& path) {
  absl::StatusOr<std::string> text =
      ReadFile(FileSystem::Posix(), path, 1 << 20);
  if (!text.ok()) return absl::InvalidArgumentError(text.status().message());
  return text;
}

}  // namespace diloco
