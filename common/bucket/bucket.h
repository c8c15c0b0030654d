// Gives access to the objects below one prefix of an object store, for a
// process that holds the store's credentials. A key is a path below the prefix.
// The methods return the errors that url_client.h lists.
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

struct KeyTrouble {
  std::string message;  // Why the last renewal failed, if it did.
  uint64_t failures = 0;
};

// Implementations are thread-safe.
class Bucket {
 public:
  using Page = std::vector<std::string>;

  virtual ~Bucket() = default;

  // Returns a name for messages, such as "s3://bucket/run".
  virtual std::string name() const = 0;
  virtual UrlClient& client() = 0;
  virtual KeyTrouble key_trouble() const { return {}; }

  // ReadUrl and CreateUrl return presigned URLs that are valid for an hour. The
  // holder of a CreateUrl can write the object only once, and only with a
  // length of `bytes`.
  virtual std::string ReadUrl(const std::string& key) = 0;
  virtual std::string CreateUrl(const std::string& key, uint64_t bytes) = 0;

  virtual absl::Status Overwrite(const std::string& key,
                                 absl::string_view bytes) = 0;
  // Calls `visit` with each page of the keys that begin with `prefix` and sort
  // after `after`. Stops at the first error.
  virtual absl::Status ForEachPage(
      const std::string& prefix, const std::string& after,
      absl::FunctionRef<absl::Status(const Page&)> visit) = 0;
  // Deletes the objects of at most one page of keys. A missing object is not an
  // error.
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

  // Checks that the store supports every kind of request that a run makes,
  // which takes about 20 requests. Returns FAILED_PRECONDITION if the store is
  // unsuitable. In particular, two creates of one object must never both
  // succeed, even in a race, or two coordinators could lead at once.
  absl::Status Probe(const RandomSource& random,
                     Threads* threads = Threads::Real());

 private:
  static constexpr uint64_t kLargestObject = 1 << 30;
};

}  // namespace diloco

#endif  // COMMON_BUCKET_BUCKET_H_
