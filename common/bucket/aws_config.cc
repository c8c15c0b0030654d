#include "common/bucket/aws_config.h"

#include <initializer_list>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/environment.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/file_system.h"

namespace diloco {
namespace {

constexpr size_t kMostFileBytes = 1 << 20;

std::string FirstGiven(std::initializer_list<std::string> values) {
  for (const std::string& value : values) {
    if (!value.empty()) return value;
  }
  return "";
}

std::string InHome(const std::string& path) {
  return path.starts_with("~/") ? Env("HOME") + path.substr(1) : path;
}

std::string ProfileName() {
  return FirstGiven(
      {Env("AWS_PROFILE"), Env("AWS_DEFAULT_PROFILE"), "default"});
}

// The file that takes precedence comes first.
std::vector<std::string> ProfileFiles(const std::string& file) {
  if (!file.empty()) return {file};
  return {InHome(FirstGiven(
              {Env("AWS_SHARED_CREDENTIALS_FILE"), "~/.aws/credentials"})),
          InHome(FirstGiven({Env("AWS_CONFIG_FILE"), "~/.aws/config"}))};
}

bool UsesExportedKeys(const std::string& file) {
  return file.empty() && !Env("AWS_ACCESS_KEY_ID").empty();
}

absl::Status Refused(const std::string& why) {
  return absl::FailedPreconditionError(
      absl::StrCat("the AWS profile ", Printable(ProfileName()), ": ", why));
}

// Merges a section of both files. Keys in the credentials file precede a
// process, which precedes keys in the config file.
absl::StatusOr<AwsProfile> ReadSection(const std::string& file,
                                       const std::string& name,
                                       absl::string_view kind) {
  FileSystem* const fs = FileSystem::Posix();
  const std::vector<std::string> paths = ProfileFiles(file);
  // With exported keys, a container may inherit AWS_PROFILE without its files.
  bool needs_section = !UsesExportedKeys(file);
  AwsProfile merged;
  for (const std::string& path : paths) {
    // /dev/null is the usual way to switch one of these files off.
    if (file.empty() && (path == "/dev/null" || !fs->Exists(path))) continue;
    const absl::StatusOr<std::string> text = ReadFile(fs, path, kMostFileBytes);
    if (!text.ok() && UsesExportedKeys(file)) continue;
    RETURN_IF_ERROR(WithContext(text.status(), "the store's credentials"));
    needs_section = true;
    absl::StatusOr<AwsProfile> part = ParseAwsProfile(*text, name, kind);
    RETURN_IF_ERROR(WithContext(part.status(), path));
    if (part->found) {
      // Every section of a file inherits from this one.
      AwsProfile shared =
          ParseAwsProfile(*text, "DEFAULT").value_or(AwsProfile());
      part->settings.merge(shared.settings);
      if (part->keys.id.empty()) part->keys = shared.keys;
      if (part->process.empty()) part->process = shared.process;
    }
    merged.found |= part->found;
    merged.settings.merge(part->settings);
    if (merged.process.empty()) merged.process = part->process;
    if (merged.keys.id.empty() && (path == paths[0] || merged.process.empty()))
      merged.keys = part->keys;
  }
  if (merged.found || !needs_section ||
      (kind == "profile" && name == "default"))
    return merged;
  return absl::FailedPreconditionError(absl::StrCat(
      "there is no AWS ", kind, " section named ", Printable(name), " in ",
      absl::StrJoin(paths, " or "), "; add it, or correct ",
      kind == "profile" ? "AWS_PROFILE" : "the profile's key services"));
}

bool IsTrue(const char* variable, const std::string& in_profile) {
  return absl::EqualsIgnoreCase(FirstGiven({Env(variable), in_profile}),
                                "true");
}

absl::StatusOr<std::string> ConfiguredEndpoint(const std::string& file,
                                               const AwsProfile& profile) {
  if (IsTrue("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
             profile.Get("ignore_configured_endpoint_urls")))
    return "";
  std::string endpoint =
      FirstGiven({Env("AWS_ENDPOINT_URL_S3"), Env("AWS_ENDPOINT_URL")});
  const char* const source = endpoint.empty()
                                 ? "the AWS profile's endpoint_url: "
                                 : "the endpoint in AWS_ENDPOINT_URL: ";
  if (const std::string name = profile.Get("services");
      endpoint.empty() && !name.empty()) {
    ASSIGN_OR_RETURN(const AwsProfile services,
                     ReadSection(file, name, "services"));
    endpoint = services.Get("s3.endpoint_url");
  }
  if (endpoint.empty()) endpoint = profile.Get("endpoint_url");
  // Only a plug-in of the CLI reads this key, but its owner does not mean AWS.
  if (endpoint.empty() && !profile.Get("s3.endpoint_url").empty()) {
    return Refused(
        "endpoint_url below `s3 =` is not supported; move it up into the "
        "profile, or set store.endpoint");
  }
  if (endpoint.empty() || EndpointProblem(endpoint).empty()) return endpoint;
  return absl::FailedPreconditionError(source + EndpointProblem(endpoint));
}

// Each of these settings selects another host name at AWS.
absl::Status CheckNoEndpointVariant(const AwsProfile& profile) {
  for (const auto& [variable, key] :
       {std::pair("AWS_USE_FIPS_ENDPOINT", "use_fips_endpoint"),
        {"AWS_USE_DUALSTACK_ENDPOINT", "use_dualstack_endpoint"},
        {"", "s3.use_dualstack_endpoint"},
        {"", "s3.use_accelerate_endpoint"}}) {
    if (!IsTrue(variable, profile.Get(key))) continue;
    return Refused(absl::StrCat(Env(variable).empty() ? key : variable,
                                " is not supported; give that endpoint's "
                                "address in store.endpoint"));
  }
  return absl::OkStatus();
}

absl::StatusOr<StoreLocation::Addressing> AddressingOf(
    const AwsProfile& profile, const StoreLocation& location) {
  const std::string style = profile.Get("s3.addressing_style");
  if (style == "path") return StoreLocation::kPath;
  if (style.empty() || style == "auto") return StoreLocation::kAuto;
  if (style != "virtual")
    return Refused("addressing_style must be auto, path or virtual");
  // The CLI also falls back to the path where a host name cannot work.
  const std::string bucket = AuthorityOfUrl(location.url);
  const bool uncertified = absl::StrContains(bucket, '.') &&
                           !location.endpoint.starts_with("http://");
  return uncertified || !FitsHostName(bucket) || IsIpEndpoint(location.endpoint)
             ? StoreLocation::kPath
             : StoreLocation::kVirtual;
}

}  // namespace

absl::StatusOr<AwsProfile> FindAwsKeys(const std::string& file) {
  AwsProfile profile;
  if (UsesExportedKeys(file)) {
    profile.keys = {
        Env("AWS_ACCESS_KEY_ID"), Env("AWS_SECRET_ACCESS_KEY"),
        FirstGiven({Env("AWS_SESSION_TOKEN"), Env("AWS_SECURITY_TOKEN")})};
    if (!profile.keys.secret.empty()) return profile;
    return absl::FailedPreconditionError(
        "the store needs keys; AWS_ACCESS_KEY_ID is set, so set "
        "AWS_SECRET_ACCESS_KEY too");
  }
  ASSIGN_OR_RETURN(profile, ReadSection(file, ProfileName(), "profile"));
  for (const char* key : {"role_arn", "web_identity_token_file",
                          "sso_role_name", "sso_account_id", "login_session"}) {
    if (profile.Get(key).empty()) continue;
    return Refused(absl::StrCat(
        key,
        " needs the AWS CLI; use another profile with `credential_process = "
        "aws configure export-credentials --profile ",
        Printable(ProfileName()), "`"));
  }
  if (!profile.keys.id.empty() || !profile.process.empty()) return profile;
  return absl::FailedPreconditionError(absl::StrCat(
      "the store needs keys; ",
      file.empty() ? "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, name a "
                     "file in store.credentials, or "
                   : "",
      "put aws_access_key_id and aws_secret_access_key, or a "
      "credential_process, under [",
      Printable(ProfileName()), "] in ",
      absl::StrJoin(ProfileFiles(file), " or ")));
}

absl::StatusOr<ResolvedLocation> ResolveLocation(const StoreLocation& given) {
  ASSIGN_OR_RETURN(const AwsProfile profile,
                   ReadSection(given.credentials, ProfileName(), "profile"));
  ResolvedLocation resolved = {given, InHome(profile.Get("ca_bundle"))};
  StoreLocation& location = resolved.location;
  // An address that is configured for S3 does not apply to a gs:// URL.
  if (given.url.starts_with("gs://")) {
    location.endpoint = FirstGiven({given.endpoint, kGoogleEndpoint});
    location.region = FirstGiven({given.region, "auto"});
    return resolved;
  }
  if (given.endpoint.empty()) {
    ASSIGN_OR_RETURN(location.endpoint,
                     ConfiguredEndpoint(given.credentials, profile));
    RETURN_IF_ERROR(CheckNoEndpointVariant(profile));
  }
  if (given.addressing == StoreLocation::kAuto) {
    ASSIGN_OR_RETURN(location.addressing, AddressingOf(profile, location));
  }
  location.region =
      FirstGiven({given.region, Env("AWS_REGION"), Env("AWS_DEFAULT_REGION"),
                  profile.Get("region"), "us-east-1"});
  if (location.region == "aws-global") location.region = "us-east-1";
  return resolved;
}

}  // namespace diloco
