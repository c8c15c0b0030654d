// Tells libcurl which certificate authorities to trust. A bundled libcurl has
// no defaults that hold on the user's machine.
#ifndef COMMON_HUB_CURL_TRUST_H_
#define COMMON_HUB_CURL_TRUST_H_

#include <curl/curl.h>

#include <string>

namespace diloco {

// Trusts the file `bundle`, unless it is "", and HubCaDirectory(), both for the
// server and for a proxy that speaks TLS.
void TrustAuthorities(CURL* curl, const std::string& bundle);

}  // namespace diloco

#endif  // COMMON_HUB_CURL_TRUST_H_
