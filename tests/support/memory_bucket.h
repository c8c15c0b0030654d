// A store in memory, as one process sees it.
#ifndef TESTS_SUPPORT_MEMORY_BUCKET_H_
#define TESTS_SUPPORT_MEMORY_BUCKET_H_

#include <algorithm>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <utility>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/string_view.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/bucket/bucket.h"

namespace diloco {

// What the processes share.
struct StoredObjects {
  Mutex mu;
  std::map<std::string, std::string> by_key;
  bool overwrites = false;  // Whether the store ignores If-None-Match.
};

// Thread-safe. A URL is the key, and for a create also the length.
class MemoryBucket final : public Bucket, public UrlClient {
 public:
  enum Stage { kRead, kWrite, kWritten };
  // Called before each request, and after each write. It may pause. An error
  // ends the request.
  using Hook = std::function<absl::Status(Stage, const std::string& key)>;

  explicit MemoryBucket(StoredObjects& objects, Hook hook = nullptr)
      : objects_(objects), hook_(std::move(hook)) {}

  std::string name() const override { return "s3://memory"; }
  UrlClient& client() override { return *this; }
  std::string ReadUrl(const std::string& key) override { return key; }
  std::string CreateUrl(const std::string& key, uint64_t bytes) override {
    return absl::StrCat(key, "?", bytes);
  }

  absl::StatusOr<std::string> Get(const std::string& url, uint64_t most,
                                  const Flow& flow) override {
    RETURN_IF_ERROR(Pass(kRead, url, flow));
    MutexLock lock(&objects_.mu);
    const auto found = objects_.by_key.find(url);
    if (found == objects_.by_key.end())
      return absl::NotFoundError(url + ": the object is missing");
    if (found->second.size() > most)
      return absl::DataLossError(url + " is too long");
    return found->second;
  }

  using Bucket::Create;
  using Bucket::CreateOrCompare;
  absl::Status Create(const std::string& url, absl::string_view bytes,
                      const Flow& flow) override {
    const std::string key = WithoutSignature(url);
    if (url != CreateUrl(key, bytes.size()))
      return absl::PermissionDeniedError("another length was signed");
    RETURN_IF_ERROR(Pass(kWrite, key, flow));
    {
      MutexLock lock(&objects_.mu);
      if (objects_.by_key.contains(key) && !objects_.overwrites)
        return absl::AlreadyExistsError(key);
      objects_.by_key[key] = std::string(bytes);
    }
    return Pass(kWritten, key);
  }

  absl::Status Overwrite(const std::string& key,
                         absl::string_view bytes) override {
    RETURN_IF_ERROR(Pass(kWrite, key));
    MutexLock lock(&objects_.mu);
    objects_.by_key[key] = std::string(bytes);
    return absl::OkStatus();
  }

  absl::Status ForEachPage(
      const std::string& prefix, const std::string& after,
      absl::FunctionRef<absl::Status(const Page&)> visit) override {
    RETURN_IF_ERROR(Pass(kRead, prefix));
    Page page;
    {
      MutexLock lock(&objects_.mu);
      for (auto it = objects_.by_key.lower_bound(std::max(prefix, after));
           it != objects_.by_key.end() && it->first.starts_with(prefix); ++it) {
        if (it->first != after) page.push_back(it->first);
      }
    }
    return visit(page);
  }

  absl::Status Remove(const Page& keys) override {
    if (keys.empty()) return absl::OkStatus();
    RETURN_IF_ERROR(Pass(kWrite, keys[0]));
    MutexLock lock(&objects_.mu);
    for (const std::string& key : keys) objects_.by_key.erase(key);
    return absl::OkStatus();
  }

 private:
  absl::Status Pass(Stage stage, const std::string& key,
                    const Flow& flow = nullptr) const {
    if (flow && !flow(0))
      return absl::CancelledError("the transfer was cancelled");
    return hook_ ? hook_(stage, key) : absl::OkStatus();
  }

  StoredObjects& objects_;
  const Hook hook_;
};

}  // namespace diloco

#endif  // TESTS_SUPPORT_MEMORY_BUCKET_H_
