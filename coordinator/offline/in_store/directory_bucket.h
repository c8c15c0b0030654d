// A directory that is read and written like a bucket, with a file for each key.
// The backup of a run in a store keeps its objects in one.
#ifndef COORDINATOR_OFFLINE_IN_STORE_DIRECTORY_BUCKET_H_
#define COORDINATOR_OFFLINE_IN_STORE_DIRECTORY_BUCKET_H_

#include <cstdint>
#include <string>
#include <utility>

#include "common/bucket/bucket.h"
#include "common/io/file_system.h"

namespace diloco {

// Thread-safe for different keys. A URL is the path of a file, and a write is
// durable when it returns.
class DirectoryBucket final : public Bucket, private UrlClient {
 public:
  DirectoryBucket(FileSystem* fs, std::string dir)
      : fs_(fs), dir_(std::move(dir)) {}

  std::string name() const override { return dir_; }
  UrlClient& client() override { return *this; }
  std::string ReadUrl(const std::string& key) override {
    return JoinPath(dir_, key);
  }
  std::string CreateUrl(const std::string& key, uint64_t) override {
    return ReadUrl(key);
  }
  absl::Status Overwrite(const std::string& key,
                         absl::string_view bytes) override;
  absl::Status ForEachPage(
      const std::string& prefix, const std::string& after,
      absl::FunctionRef<absl::Status(const Page&)> visit) override;
  absl::Status Remove(const Page& keys) override;

 private:
  absl::StatusOr<std::string> Get(const std::string& url, uint64_t most,
                                  const Flow& flow) override;
  absl::Status Create(const std::string& url, absl::string_view bytes,
                      const Flow& flow) override;
  absl::Status Write(const std::string& path, absl::string_view bytes);
  // Adds the keys with that prefix that `name` is or holds.
  void Collect(const std::string& name, const std::string& prefix, Page& keys);

  FileSystem* const fs_;
  const std::string dir_;
};

}  // namespace diloco

#endif  // COORDINATOR_OFFLINE_IN_STORE_DIRECTORY_BUCKET_H_
