// Reads and creates objects by presigned URL. Workers and aggregators need no
// more than this.
//
// Errors never contain a URL's signature. UNAVAILABLE: the store did not
// answer, asked for a retry, or a proxy has no route to it. RESOURCE_EXHAUSTED,
// only of a write: the bucket is full or over its quota. PERMISSION_DENIED: it
// refused the signature, which may have expired. FAILED_PRECONDITION: a wrong
// bucket, region or certificate, or a request that this store never takes.
#ifndef COMMON_BUCKET_URL_CLIENT_H_
#define COMMON_BUCKET_URL_CLIENT_H_

#include <cstdint>
#include <functional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace diloco {

// Is told the bytes that have just passed, or 0 about once a second. It may
// pause to limit the rate, and returns false to cancel the transfer.
using Flow = std::function<bool(uint64_t bytes)>;

// So many objects are transferred at once. One connection to a cloud store
// carries about 100 MB/s, and less over a long distance.
inline constexpr size_t kParallelObjects = 8;

// Thread-safe. `flow` may be null.
class UrlClient {
 public:
  virtual ~UrlClient() = default;

  // NOT_FOUND if there is no such object; DATA_LOSS if it exceeds `most` bytes.
  virtual absl::StatusOr<std::string> Get(const std::string& url, uint64_t most,
                                          const Flow& flow) = 0;
  // ALREADY_EXISTS may also follow this call's own write, whose reply was lost.
  virtual absl::Status Create(const std::string& url, absl::string_view bytes,
                              const Flow& flow) = 0;

  // Also succeeds if the object exists with these bytes; DATA_LOSS if it has
  // others. Both URLs name the same object.
  absl::Status CreateOrCompare(const std::string& create_url,
                               const std::string& read_url,
                               absl::string_view bytes, const Flow& flow);
};

// A URL without its query, which holds the signature.
std::string WithoutSignature(absl::string_view url);

}  // namespace diloco

#endif  // COMMON_BUCKET_URL_CLIENT_H_
