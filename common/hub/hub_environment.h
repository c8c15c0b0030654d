// Reads the environment variables that Hugging Face's own clients honour.
#ifndef COMMON_HUB_HUB_ENVIRONMENT_H_
#define COMMON_HUB_HUB_ENVIRONMENT_H_

#include <string>

#include "common/io/file_system.h"

namespace diloco {

std::string HubCacheDir();
// Returns the hub's URL without a trailing slash.
std::string HubEndpoint();
// Returns HF_TOKEN, or else the token that `hf auth login` stored, or else "".
std::string HubToken();
bool HubIsOffline();
// Returns whether a variable such as https_proxy names a proxy for the hub.
bool HubHasOwnProxy();
// Returns how long a transfer may stall before it fails.
long HubTimeoutSeconds();
// Returns the file of trusted CA certificates, or "" for libcurl's default.
std::string HubCaBundle();
// Returns a directory of further CA certificates, or "" if there is none.
std::string HubCaDirectory();

// Makes this process download into `dir`, and ignore the user's cache and saved
// login, because someone else chooses what it reads. The first call holds.
void ConfineHubTo(const std::string& dir);

// Returns the file system that writes the cache. A team may share the usual
// cache, but the directory of ConfineHubTo is private.
FileSystem* HubCacheFileSystem();

}  // namespace diloco

#endif  // COMMON_HUB_HUB_ENVIRONMENT_H_
