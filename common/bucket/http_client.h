// The UrlClient over libcurl. It keeps connections open. It goes through the
// proxy of common/security/http_proxy.h, unless DILOCO_STORE_PROXY names
// another or "none". It trusts the CAs in AWS_CA_BUNDLE, or else those of the
// hub.
#ifndef COMMON_BUCKET_HTTP_CLIENT_H_
#define COMMON_BUCKET_HTTP_CLIENT_H_

#include <atomic>
#include <cstdint>
#include <string>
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
  std::vector<std::string> headers = {};  // As "Name: value".
  uint64_t most = 16 << 20;               // Bytes of the reply.
  Flow flow = nullptr;
};

// Thread-safe.
class HttpClient final : public UrlClient {
 public:
  ~HttpClient() override;

  // Returns the reply's body. Throttling, server errors and broken connections
  // are retried a few times, with exponential backoff and jitter. A GET resumes
  // where it was cut off.
  absl::StatusOr<std::string> Send(const StoreRequest& request);

  absl::StatusOr<std::string> Get(const std::string& url, uint64_t most,
                                  const Flow& flow) override;
  absl::Status Create(const std::string& url, absl::string_view bytes,
                      const Flow& flow) override;

  // Whether a reply has named the version of an object.
  bool saw_versions() const { return saw_versions_; }

 private:
  absl::Status Attempt(const StoreRequest& request, std::string& reply);

  std::atomic<bool> saw_versions_ = false;
  Mutex mu_;
  std::vector<void*> idle_ ABSL_GUARDED_BY(mu_);  // Handles of libcurl.
};

// The value of the header of that name.
std::string ContentMd5(absl::string_view body);

}  // namespace diloco

#endif  // COMMON_BUCKET_HTTP_CLIENT_H_
