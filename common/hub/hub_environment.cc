#include "common/hub/hub_environment.h"

#include <pwd.h>
#include <unistd.h>

#include <atomic>
#include <cstdlib>
#include <initializer_list>

#include "absl/strings/ascii.h"
#include "absl/strings/numbers.h"
#include "common/config/expand.h"
#include "common/io/path.h"
#include "common/io/shared_file_system.h"

namespace diloco {
namespace {

using Variables = std::initializer_list<const char*>;

std::string FirstSet(Variables names, const std::string& otherwise = "") {
  for (const char* name : names) {
    const char* value = std::getenv(name);
    if (value != nullptr && *value != '\0') return value;
  }
  return otherwise;
}

std::string FirstPath(Variables names, const std::string& otherwise) {
  const std::string path = FirstSet(names, otherwise);
  return WithoutSlash(ExpandVariables(path).value_or(path));
}

std::string UserHome() {
  std::string home = FirstSet({"HOME"});
  if (!home.empty()) return home;
  const passwd* user = getpwuid(getuid());
  return user == nullptr ? "." : user->pw_dir;
}

std::atomic<const std::string*> confined_home = nullptr;

std::string HubHome() {
  if (const std::string* const home = confined_home) return *home;
  const std::string cache =
      FirstPath({"XDG_CACHE_HOME"}, JoinPath(UserHome(), ".cache"));
  return FirstPath({"HF_HOME"}, JoinPath(cache, "huggingface"));
}

}  // namespace

void ConfineHubTo(const std::string& dir) {
  static const auto* const home = new std::string(dir);
  confined_home = home;
}

FileSystem* HubCacheFileSystem() {
  return confined_home == nullptr ? SharedFileSystem() : FileSystem::Posix();
}

std::string HubCacheDir() {
  if (const std::string* const home = confined_home) return *home;
  return FirstPath({"HF_HUB_CACHE", "HUGGINGFACE_HUB_CACHE"},
                   JoinPath(HubHome(), "hub"));
}

std::string HubEndpoint() {
  return WithoutSlash(FirstSet({"HF_ENDPOINT"}, "https://huggingface.co"));
}

std::string HubToken() {
  std::string token = FirstSet({"HF_TOKEN", "HUGGING_FACE_HUB_TOKEN"});
  if (token.empty()) {
    token = ReadFile(FileSystem::Posix(),
                     FirstPath({"HF_TOKEN_PATH"}, JoinPath(HubHome(), "token")))
                .value_or("");
  }
  std::erase_if(token, absl::ascii_isspace);
  return token;
}

bool HubIsOffline() {
  const std::string value = absl::AsciiStrToLower(
      FirstSet({"HF_HUB_OFFLINE", "TRANSFORMERS_OFFLINE"}));
  return value == "1" || value == "true" || value == "yes" || value == "on";
}

bool HubHasOwnProxy() {
  const std::string of_scheme = HubEndpoint().starts_with("http://")
                                    ? FirstSet({"http_proxy"})
                                    : FirstSet({"https_proxy", "HTTPS_PROXY"});
  return !FirstSet({"all_proxy", "ALL_PROXY"}, of_scheme).empty();
}

long HubTimeoutSeconds() {
  constexpr int kDefault = 30;
  int seconds = 0;
  const bool set =
      absl::SimpleAtoi(FirstSet({"HF_HUB_DOWNLOAD_TIMEOUT"}), &seconds);
  return set && seconds > 0 ? seconds : kDefault;
}

std::string HubCaBundle() {
  const Variables named = {"SSL_CERT_FILE", "REQUESTS_CA_BUNDLE",
                           "CURL_CA_BUNDLE"};
  for (const char* system : {
           "/etc/pki/tls/certs/ca-bundle.crt",                   // Red Hat
           "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  // Fedora
           "/etc/ssl/certs/ca-certificates.crt",                 // Debian
           "/etc/ssl/ca-bundle.pem",                             // SUSE
           "/etc/ssl/cert.pem",                                  // Alpine
       }) {
    if (FileSystem::Posix()->Exists(system)) return FirstSet(named, system);
  }
  return FirstSet(named);
}

std::string HubCaDirectory() {
  const char* const system = "/etc/ssl/certs";
  return FirstSet({"SSL_CERT_DIR"},
                  FileSystem::Posix()->Exists(system) ? system : "");
}

}  // namespace diloco
