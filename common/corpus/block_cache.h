// Reads distant files in blocks, and keeps the most recent blocks in memory.
#ifndef COMMON_CORPUS_BLOCK_CACHE_H_
#define COMMON_CORPUS_BLOCK_CACHE_H_

#include <functional>
#include <list>
#include <memory>
#include <string>

#include "common/base/mutex.h"
#include "common/io/file_system.h"

namespace diloco {

// This class is thread-safe, and must outlive the files that it opens.
class BlockCache {
 public:
  // Returns exactly the bytes that are asked for.
  using Fetch = std::function<absl::StatusOr<std::string>(uint64_t offset,
                                                          uint64_t bytes)>;

  // `key` identifies the file. A request that continues the one before it
  // fetches `ahead` blocks of 1 MiB.
  std::unique_ptr<ReadableFile> Open(std::string key, uint64_t size,
                                     uint64_t ahead, Fetch fetch);
  void Clear();

 private:
  class File;
  struct Block {
    std::string key;
    uint64_t offset;
    std::string bytes;
  };
  // Returns the block that has this byte, or null.
  std::shared_ptr<const Block> Find(const std::string& key, uint64_t offset);
  std::shared_ptr<const Block> Keep(Block block);

  Mutex mu_;
  // The most recently used comes first.
  std::list<std::shared_ptr<const Block>> blocks_ ABSL_GUARDED_BY(mu_);
  uint64_t bytes_ ABSL_GUARDED_BY(mu_) = 0;
};

inline constexpr uint64_t kCachedTextBytes = 64 << 20;

}  // namespace diloco

#endif  // COMMON_CORPUS_BLOCK_CACHE_H_
