#include "common/text/secret_files.h"

#include <algorithm>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "absl/types/span.h"
#include "common/hub/hub_dataset.h"
#include "common/io/pattern.h"
#include "common/text/dataset_directory.h"
#include "common/text/file_kinds.h"

namespace diloco {
namespace {

bool HasSecretName(const std::string& path) {
  static constexpr const char* kNames[] = {"*.env",
                                           ".env",
                                           ".env.*",
                                           ".envrc",
                                           "*.key",
                                           "*.p12",
                                           "*.pfx",
                                           "*.jks",
                                           "*.keystore",
                                           "*.kdbx",
                                           "*.ppk",
                                           "*.keytab",
                                           "*.token",
                                           "*.secret",
                                           "*.tfstate",
                                           "*.tfvars",
                                           "id_rsa",
                                           "id_dsa",
                                           "id_ecdsa",
                                           "id_ed25519",
                                           "kubeconfig",
                                           "credentials",
                                           "credentials.json",
                                           "credentials.y*ml",
                                           "secrets.json",
                                           "secrets.toml",
                                           "secrets.y*ml",
                                           "client_secret*.json",
                                           ".netrc",
                                           ".pgpass",
                                           ".git-credentials"};
  const std::string name =
      absl::AsciiStrToLower(path.substr(path.rfind('/') + 1));
  return std::ranges::any_of(kNames, [&](const char* pattern) {
    return MatchesPattern(pattern, name);
  });
}

// Returns whether a long value follows `marker`. Source code and manuals have
// the markers alone.
bool HasValueAfter(absl::string_view text, absl::string_view marker) {
  constexpr size_t kMinValueBytes = 30;
  const auto is_of_value = [](char c) {
    return absl::ascii_isalnum(c) || absl::StrContains("+/-_", c);
  };
  for (size_t at = text.find(marker); at != absl::string_view::npos;
       at = text.find(marker, at + 1)) {
    absl::string_view rest = text.substr(at + marker.size());
    rest = absl::StripPrefix(rest, "\\n");  // JSON escapes the line end.
    rest.remove_prefix(
        std::min(rest.find_first_not_of(" \t\r\n=:\"'"), rest.size()));
    if (rest.size() >= kMinValueBytes && absl::ascii_isalnum(rest[0]) &&
        std::ranges::all_of(rest.substr(0, kMinValueBytes), is_of_value))
      return true;
  }
  return false;
}

bool HasSecretContent(absl::string_view text) {
  for (const char* marker :
       {"PRIVATE KEY-----", "PRIVATE KEY BLOCK-----", "diloco1.", "HF_TOKEN",
        "AWS_SECRET_ACCESS_KEY", "aws_secret_access_key"}) {
    if (HasValueAfter(text, marker)) return true;
  }
  // An encrypted key in the traditional form has headers before its value.
  return absl::StartsWith(text, "-----BEGIN ") &&
         absl::StrContains(text, "PRIVATE KEY");
}

}  // namespace

bool IsSecretFile(FileSystem* fs, const std::string& path) {
  constexpr uint64_t kMaxSecretBytes = 32 << 10;
  if (IsHubUrl(path)) return false;
  if (HasSecretName(path)) return fs->Exists(path);
  // Records are a corpus, whatever they quote.
  if (HasRecords(KindOfFile(path)) && !path.ends_with(".json")) return false;
  const auto file = fs->OpenForRead(path);
  if (!file.ok()) return false;
  const uint64_t size = (*file)->Size().value_or(0);
  if (size == 0 || size > kMaxSecretBytes) return false;
  std::string text(size, '\0');
  return (*file)->ReadAt(0, absl::MakeSpan(text)).ok() &&
         HasSecretContent(text);
}

absl::Status RefuseSecretFiles(FileSystem* fs,
                               const std::vector<std::string>& paths) {
  std::vector<std::string> secrets;
  for (const std::string& path : paths) {
    if (IsSecretFile(fs, path)) secrets.push_back(path);
  }
  if (secrets.empty()) return absl::OkStatus();
  return absl::InvalidArgumentError(absl::StrCat(
      ListSome(secrets), ": ", kLooksSecret,
      ", and would be read as text; move it away, or name the files to read "
      "with a list or a narrower pattern"));
}

}  // namespace diloco
