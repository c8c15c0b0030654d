#include "common/bucket/aws_keys.h"

#include <algorithm>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/command.h"
#include "common/base/environment.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/file_system.h"

namespace diloco {
namespace {

constexpr absl::Duration kRereadKeys = absl::Seconds(10);
// AWS's libraries begin to renew keys this long before they expire.
constexpr absl::Duration kRenewAhead = absl::Minutes(15);
// Keys may be revoked or rotated behind the command long before they expire.
constexpr absl::Duration kLongestUse = absl::Minutes(5);
constexpr absl::Duration kProcessLimit = absl::Minutes(1);
constexpr size_t kMostKeyBytes = 1 << 20;

std::string ProfileName() {
  const std::string name = Env("AWS_PROFILE");
  return name.empty() ? "default" : name;
}

std::vector<std::string> ProfileFiles(const std::string& file) {
  if (!file.empty()) return {file};
  const auto either = [](const char* variable, const char* in_home) {
    const std::string path = Env(variable);
    if (path.empty()) return Env("HOME") + in_home;
    return path.starts_with("~/") ? Env("HOME") + path.substr(1) : path;
  };
  return {either("AWS_SHARED_CREDENTIALS_FILE", "/.aws/credentials"),
          either("AWS_CONFIG_FILE", "/.aws/config")};
}

absl::StatusOr<AwsProfile> ReadProfile(const std::string& path) {
  const absl::StatusOr<std::string> text =
      ReadFile(FileSystem::Posix(), path, kMostKeyBytes);
  RETURN_IF_ERROR(WithContext(text.status(), "the store's credentials"));
  absl::StatusOr<AwsProfile> profile = ParseAwsProfile(*text, ProfileName());
  RETURN_IF_ERROR(WithContext(profile.status(), path));
  return profile;
}

// Returns a profile that has keys or a process.
absl::StatusOr<AwsProfile> FindProfile(const std::string& file) {
  AwsKeys given = {Env("AWS_ACCESS_KEY_ID"), Env("AWS_SECRET_ACCESS_KEY"),
                   Env("AWS_SESSION_TOKEN")};
  if (file.empty() && !given.id.empty() && !given.secret.empty())
    return AwsProfile{std::move(given), "", ""};
  const std::vector<std::string> paths = ProfileFiles(file);
  for (const std::string& path : paths) {
    if (file.empty() && !FileSystem::Posix()->Exists(path)) continue;
    ASSIGN_OR_RETURN(AwsProfile profile, ReadProfile(path));
    if (!profile.keys.id.empty() || !profile.process.empty()) return profile;
    if (!profile.needs_cli) continue;
    return absl::FailedPreconditionError(absl::StrCat(
        path,
        ": a role or a single sign-on needs the AWS CLI; use a profile "
        "with `credential_process = aws configure export-credentials "
        "--profile ",
        Printable(ProfileName()), "`"));
  }
  return absl::FailedPreconditionError(absl::StrCat(
      "the store needs keys; ",
      file.empty() ? "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, name a "
                     "file in store.credentials, or "
                   : "",
      "put aws_access_key_id and aws_secret_access_key, or a "
      "credential_process, under [",
      Printable(ProfileName()), "] in ", absl::StrJoin(paths, " or ")));
}

// Neither the command nor its error output is reported, since both may hold
// secrets.
absl::StatusOr<AwsKeys> RunCredentialProcess(const std::string& process,
                                             const Clock* clock,
                                             const std::atomic<bool>& stop) {
  std::string output;
  Command command;
  command.text = "exec 2>/dev/null\n" + process;
  command.limit = kProcessLimit;
  command.on_line = [&output](absl::string_view line) {
    if (output.size() < kMostKeyBytes) absl::StrAppend(&output, line);
  };
  const absl::StatusOr<int> code = RunCommand(command, clock, stop);
  if (!code.ok()) {
    return absl::UnavailableError(absl::IsInternal(code.status())
                                      ? "it cannot be started"
                                      : code.status().message());
  }
  if (*code == 0) return ParseProcessKeys(output);
  if (*code == 126 || *code == 127) {
    return absl::FailedPreconditionError(
        "its program is missing or not executable; give its full path");
  }
  return absl::UnavailableError(absl::StrCat(
      "it exited with ", *code, "; run it as this user to see why"));
}

}  // namespace

absl::Status AwsKeySource::Refresh() {
  if (clock_->Now() - read_at_ < kRereadKeys && clock_->WallTime() < renew_at_)
    return absl::OkStatus();
  read_at_ = clock_->Now();
  ASSIGN_OR_RETURN(AwsProfile profile, FindProfile(file_));
  if (profile.keys.id.empty()) {
    if (profile.process == process_ && clock_->WallTime() < renew_at_)
      return absl::OkStatus();
    return WithContext(Renew(profile.process),
                       "the store's credential_process");
  }
  process_.clear();
  renew_at_ = absl::InfiniteFuture();
  Keep(std::move(profile.keys));
  return absl::OkStatus();
}

absl::Status AwsKeySource::Renew(const std::string& process) {
  absl::StatusOr<AwsKeys> keys = RunCredentialProcess(process, clock_, stop_);
  const absl::Time now = clock_->WallTime();
  process_ = process;
  renew_at_ = now + kRereadKeys;
  RETURN_IF_ERROR(keys.status());
  const absl::Duration left = keys->expires - now;
  if (left <= absl::ZeroDuration()) {
    return absl::UnavailableError(
        "its keys have already expired; sign in again, or correct the clock");
  }
  renew_at_ = std::min(now + kLongestUse,
                       keys->expires - std::min(kRenewAhead, left / 2));
  Keep(*std::move(keys));
  return absl::OkStatus();
}

void AwsKeySource::Keep(AwsKeys keys) {
  MutexLock lock(&mu_);
  keys_ = std::move(keys);
}

AwsKeys AwsKeySource::keys() const {
  MutexLock lock(&mu_);
  return keys_;
}

std::string AwsKeySource::ProfileRegion() const {
  for (const std::string& path : ProfileFiles(file_)) {
    const absl::StatusOr<AwsProfile> profile = ReadProfile(path);
    if (profile.ok() && !profile->region.empty()) return profile->region;
  }
  return "";
}

}  // namespace diloco
