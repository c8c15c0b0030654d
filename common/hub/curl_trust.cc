#include "common/hub/curl_trust.h"

#include "common/hub/hub_environment.h"

namespace diloco {

void TrustAuthorities(CURL* curl, const std::string& bundle) {
  const std::string directory = HubCaDirectory();
  if (bundle.empty() && directory.empty()) return;
  const auto or_null = [](const std::string& path) {
    return path.empty() ? nullptr : path.c_str();
  };
  curl_easy_setopt(curl, CURLOPT_CAINFO, or_null(bundle));
  curl_easy_setopt(curl, CURLOPT_CAPATH, or_null(directory));
  curl_easy_setopt(curl, CURLOPT_PROXY_CAINFO, or_null(bundle));
  curl_easy_setopt(curl, CURLOPT_PROXY_CAPATH, or_null(directory));
}

}  // namespace diloco
