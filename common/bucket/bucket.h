// The objects below one prefix of a store, for a process that holds its keys. A
// key is a path below the prefix. Errors are those of url_client.h.
#ifndef COMMON_BUCKET_BUCKET_H_
#define COMMON_BUCKET_BUCKET_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/base/random_source.h"
#include "common/base/threads.h"
#include "common/bucket/url_client.h"

namespace diloco {

// Thread-safe.
class Bucket {
 public:
  using Page = std::vector<std::string>;

  virtual ~Bucket() = default;

  // For messages, such as "s3://bucket/run".
  virtual std::string name() const = 0;
  virtual UrlClient& client() = 0;

  // These URLs are valid for an hour. The second lets its holder write the
  // object once, and only with that length.
  virtual std::string ReadUrl(const std::string& key) = 0;
  virtual std::string CreateUrl(const std::string& key, uint64_t bytes) = 0;

  virtual absl::Status Overwrite(const std::string& key,
                                 absl::string_view bytes) = 0;
  // Visits the keys that begin with `prefix` and sort after `after`.
  virtual absl::Status ForEachPage(
      const std::string& prefix, const std::string& after,
      absl::FunctionRef<absl::Status(const Page&)> visit) = 0;
  // Takes at most one page of keys. A missing object is no error.
  virtual absl::Status Remove(const Page& keys) = 0;

  absl::StatusOr<std::string> Read(const std::string& key) {
    return client().Get(ReadUrl(key), kLargestObject, nullptr);
  }
  absl::Status Create(const std::string& key, absl::string_view bytes) {
    return client().Create(CreateUrl(key, bytes.size()), bytes, nullptr);
  }
  absl::Status CreateOrCompare(const std::string& key,
                               absl::string_view bytes) {
    return client().CreateOrCompare(CreateUrl(key, bytes.size()), ReadUrl(key),
                                    bytes, nullptr);
  }
  absl::StatusOr<Page> List(const std::string& prefix,
                            const std::string& after = "");

  // Tries every kind of request that a run makes, in about 20 requests.
  // FAILED_PRECONDITION if two creates of one object succeed, even in a race,
  // since nothing could then keep two leaders apart.
  absl::Status Probe(const RandomSource& random,
                     Threads* threads = Threads::Real());

 private:
  static constexpr uint64_t kLargestObject = 1 << 30;
};

}  // namespace diloco

#endif  // COMMON_BUCKET_BUCKET_H_
