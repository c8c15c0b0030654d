#include "common/security/percent_encoding.h"

#include <curl/curl.h>

#include <memory>

#include "absl/strings/str_replace.h"
#include "common/base/logging.h"

namespace diloco {
namespace {

using CurlText = std::unique_ptr<char, decltype(&curl_free)>;

}  // namespace

std::string PercentEncode(absl::string_view text) {
  // libcurl refuses several megabytes at once, and a server chooses the length
  // of a key or a continuation token.
  constexpr size_t kPieceBytes = 1 << 20;
  std::string encoded;
  for (size_t at = 0; at < text.size(); at += kPieceBytes) {
    const absl::string_view piece = text.substr(at, kPieceBytes);
    const CurlText escaped(
        curl_easy_escape(nullptr, piece.data(), static_cast<int>(piece.size())),
        &curl_free);
    DILOCO_CHECK(escaped != nullptr);
    encoded += escaped.get();
  }
  return encoded;
}

std::string PercentEncodePath(absl::string_view path) {
  return absl::StrReplaceAll(PercentEncode(path), {{"%2F", "/"}});
}

std::string PercentDecode(absl::string_view text) {
  if (text.empty()) return "";  // libcurl would look for a terminating NUL.
  int size = 0;
  const CurlText decoded(
      curl_easy_unescape(nullptr, text.data(), static_cast<int>(text.size()),
                         &size),
      &curl_free);
  DILOCO_CHECK(decoded != nullptr);
  return std::string(decoded.get(), static_cast<size_t>(size));
}

}  // namespace diloco
