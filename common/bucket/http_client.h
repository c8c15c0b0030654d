// Implements UrlClient with libcurl, and reuses connections. Requests go
// through the proxy of common/security/http_proxy.h, unless DILOCO_STORE_PROXY
// names another one or is "none". The client trusts the CAs in AWS_CA_BUNDLE,
// or else those in `ca_bundle`, or else those that downloads from the Hugging
// Face hub use.
#ifndef COMMON_BUCKET_HTTP_CLIENT_H_
#define COMMON_BUCKET_HTTP_CLIENT_H_

#include <atomic>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/base/mutex.h"
#include "common/bucket/url_client.h"

namespace diloco {

struct StoreRequest {
  const char* method = "GET";
  std::string url;
  absl::string_view body = {};
  std::vector<std::string> headers = {};  // Each is "Name: value".
  uint64_t most = 16 << 20;  // A reply with more bytes fails with DATA_LOSS.
  Flow flow = nullptr;
};

// Google Cloud Storage creates an object only once if this header is 0. That
// store ignores If-None-Match in a write.
inline constexpr char kGenerationMatch[] = "x-goog-if-generation-match";

// This class is thread-safe.
class HttpClient final : public UrlClient {
 public:
  explicit HttpClient(std::string ca_bundle = "")
      : ca_bundle_(std::move(ca_bundle)) {}
  ~HttpClient() override;

  // Returns the reply's body. Throttling, server errors and broken connections
  // are retried a few times, with exponential backoff and jitter. A GET that
  // has a `flow` resumes where it was cut off.
  absl::StatusOr<std::string> Send(const StoreRequest& request);

  absl::StatusOr<std::string> Get(const std::string& url, uint64_t most,
                                  const Flow& flow) override;
  absl::Status Create(const std::string& url, absl::string_view bytes,
                      const Flow& flow) override;

  // Returns true once a reply has carried an object's version id, which shows
  // that the bucket has versioning.
  bool saw_versions() const { return saw_versions_; }

 private:
  absl::Status Attempt(const StoreRequest& request, std::string& reply);

  const std::string ca_bundle_;
  std::atomic<bool> saw_versions_ = false;
  Mutex mu_;
  std::vector<void*> idle_ ABSL_GUARDED_BY(mu_);  // Unused libcurl handles.
};

// Returns the value of the Content-MD5 header for `body`.
std::string ContentMd5(absl::string_view body);

}  // namespace diloco

#endif  // COMMON_BUCKET_HTTP_CLIENT_H_
