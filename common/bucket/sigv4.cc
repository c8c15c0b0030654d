#include "common/bucket/sigv4.h"

#include <openssl/hmac.h>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/string_view.h"
#include "common/base/ids.h"
#include "common/io/digest.h"
#include "common/security/percent_encoding.h"

namespace diloco {
namespace {

std::string Hmac(const std::string& key, const std::string& text) {
  std::string mac(32, '\0');
  HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()),
       reinterpret_cast<const unsigned char*>(text.data()), text.size(),
       reinterpret_cast<unsigned char*>(mac.data()), nullptr);
  return mac;
}

}  // namespace

std::string Presign(UnsignedRequest request, const AwsKeys& keys,
                    const std::string& region, absl::Time now,
                    absl::Duration valid_for, Signer signer) {
  const bool google = signer == Signer::kGoogle;
  const std::string family = google ? "GOOG4" : "AWS4";
  const std::string algorithm = family + "-HMAC-SHA256";
  const std::string x = google ? "X-Goog-" : "X-Amz-";
  const std::string time =
      absl::FormatTime("%Y%m%dT%H%M%SZ", now, absl::UTCTimeZone());
  const std::string scope_parts[] = {
      time.substr(0, 8), region, google ? "storage" : "s3",
      absl::AsciiStrToLower(family) + "_request"};
  const std::string scope = absl::StrJoin(scope_parts, "/");

  request.headers["host"] =
      request.origin.substr(request.origin.find("//") + 2);
  std::string names, headers;
  for (const auto& [name, value] : request.headers) {
    absl::StrAppend(&names, names.empty() ? "" : ";", name);
    absl::StrAppend(&headers, name, ":", value, "\n");
  }
  request.query.insert(
      {{x + "Algorithm", algorithm},
       {x + "Credential", keys.id + "/" + scope},
       {x + "Date", time},
       {x + "Expires", absl::StrCat(absl::ToInt64Seconds(valid_for))},
       {x + "SignedHeaders", names}});
  if (!google && !keys.token.empty())
    request.query["X-Amz-Security-Token"] = keys.token;
  std::string query;
  for (const auto& [name, value] : request.query) {
    absl::StrAppend(&query, query.empty() ? "" : "&", name, "=",
                    PercentEncode(value));
  }
  const std::string path = PercentEncodePath(request.path);
  const std::string canonical =
      absl::StrCat(request.method, "\n", path, "\n", query, "\n", headers, "\n",
                   names, "\nUNSIGNED-PAYLOAD");

  std::string key = family + keys.secret;
  for (const std::string& part : scope_parts) key = Hmac(key, part);
  const std::string signature =
      Hmac(key, absl::StrCat(algorithm, "\n", time, "\n", scope, "\n",
                             Sha256(canonical).ToHex()));
  return absl::StrCat(request.origin, path, "?", query, "&", x,
                      "Signature=", ToHex(signature));
}

}  // namespace diloco
