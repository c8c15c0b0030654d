// Reads and creates objects by presigned URL. Workers and aggregators need no
// more than this.
//
// Errors never contain a URL's signature. UNAVAILABLE means that the store did
// not answer or asked for a retry, or that a proxy has no route to it.
// RESOURCE_EXHAUSTED, which only a write returns, means that the bucket is full
// or over its quota. PERMISSION_DENIED means that the store refused the
// signature, which may have expired. FAILED_PRECONDITION means that the bucket,
// region or certificate is wrong, or that this store never accepts such a
// request.
#ifndef COMMON_BUCKET_URL_CLIENT_H_
#define COMMON_BUCKET_URL_CLIENT_H_

#include <cstdint>
#include <functional>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"

namespace diloco {

// A transfer calls its Flow with the number of bytes that it has just moved,
// and with 0 about once a second. The Flow may sleep to limit the rate, and
// returns false to cancel the transfer.
using Flow = std::function<bool(uint64_t bytes)>;

// The number of objects that are transferred at once. One connection to a cloud
// store carries about 100 MB/s, and less over a long distance.
inline constexpr size_t kParallelObjects = 8;

// Implementations are thread-safe. `flow` may be null.
class UrlClient {
 public:
  virtual ~UrlClient() = default;

  // Returns the object's content. Returns NOT_FOUND if there is no such object,
  // and DATA_LOSS if it has more than `most` bytes.
  virtual absl::StatusOr<std::string> Get(const std::string& url, uint64_t most,
                                          const Flow& flow) = 0;
  // Creates the object, or returns ALREADY_EXISTS. The existing object may be
  // this call's own, if the reply to an earlier attempt was lost.
  virtual absl::Status Create(const std::string& url, absl::string_view bytes,
                              const Flow& flow) = 0;

  // Works like Create, but also succeeds if the object already has these bytes.
  // Returns DATA_LOSS if it has other content. Both URLs must name the same
  // object.
  absl::Status CreateOrCompare(const std::string& create_url,
                               const std::string& read_url,
                               absl::string_view bytes, const Flow& flow);
};

// Returns `url` without its query, which holds the signature.
std::string WithoutSignature(absl::string_view url);

}  // namespace diloco

#endif  // COMMON_BUCKET_URL_CLIENT_H_
