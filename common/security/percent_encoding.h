// Percent-encodes and decodes parts of URLs with libcurl, for the requests to
// stores and the hub, a proxy's login, and the names of gRPC's peers.
#ifndef COMMON_SECURITY_PERCENT_ENCODING_H_
#define COMMON_SECURITY_PERCENT_ENCODING_H_

#include <string>

#include "absl/strings/string_view.h"

namespace diloco {

// Writes every byte but letters, digits and "-._~" as %XX in upper case, which
// is the form that S3's signatures require.
std::string PercentEncode(absl::string_view text);
// Does the same, but keeps the slashes.
std::string PercentEncodePath(absl::string_view path);

// A '%' without two hexadecimal digits stands for itself.
std::string PercentDecode(absl::string_view text);

}  // namespace diloco

#endif  // COMMON_SECURITY_PERCENT_ENCODING_H_
