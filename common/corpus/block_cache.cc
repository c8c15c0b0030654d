#include "common/corpus/block_cache.h"

#include <algorithm>
#include <atomic>
#include <utility>

#include "common/base/status_macros.h"

namespace diloco {

class BlockCache::File final : public ReadableFile {
 public:
  File(BlockCache* cache, std::string key, uint64_t size, uint64_t ahead,
       Fetch fetch)
      : cache_(cache),
        key_(std::move(key)),
        size_(size),
        ahead_(ahead),
        fetch_(std::move(fetch)) {}

  absl::Status ReadAt(uint64_t offset, absl::Span<char> out) const override {
    if (offset > size_ || out.size() > size_ - offset)
      return absl::OutOfRangeError(key_ + ": a read past the end");
    while (!out.empty()) {
      std::shared_ptr<const Block> block = cache_->Find(key_, offset);
      if (block == nullptr) {
        const uint64_t begin = offset - offset % kBlock;
        const uint64_t end =
            std::min(size_, begin + (begin == fetched_ ? ahead_ : 1) * kBlock);
        ASSIGN_OR_RETURN(std::string bytes, fetch_(begin, end - begin));
        block = cache_->Keep({key_, begin, std::move(bytes)});
        fetched_ = end;
      }
      const size_t copied =
          block->bytes.copy(out.data(), out.size(), offset - block->offset);
      offset += copied;
      out.remove_prefix(copied);
    }
    return absl::OkStatus();
  }
  absl::StatusOr<uint64_t> Size() const override { return size_; }
  absl::StatusOr<absl::Span<const char>> Map() override {
    return absl::UnimplementedError(key_ + " cannot be mapped");
  }

 private:
  static constexpr uint64_t kBlock = 1 << 20;

  BlockCache* const cache_;
  const std::string key_;
  const uint64_t size_;
  const uint64_t ahead_;
  const Fetch fetch_;
  mutable std::atomic<uint64_t> fetched_ =
      UINT64_MAX;  // The last request's end.
};

std::unique_ptr<ReadableFile> BlockCache::Open(std::string key, uint64_t size,
                                               uint64_t ahead, Fetch fetch) {
  return std::make_unique<File>(this, std::move(key), size, ahead,
                                std::move(fetch));
}

void BlockCache::Clear() {
  MutexLock lock(&mu_);
  blocks_.clear();
  bytes_ = 0;
}

std::shared_ptr<const BlockCache::Block> BlockCache::Find(
    const std::string& key, uint64_t offset) {
  MutexLock lock(&mu_);
  const auto found = std::ranges::find_if(blocks_, [&](const auto& block) {
    return offset >= block->offset &&
           offset < block->offset + block->bytes.size() && block->key == key;
  });
  if (found == blocks_.end()) return nullptr;
  blocks_.splice(blocks_.begin(), blocks_, found);
  return *found;
}

std::shared_ptr<const BlockCache::Block> BlockCache::Keep(Block block) {
  MutexLock lock(&mu_);
  for (bytes_ += block.bytes.size();
       bytes_ > kCachedTextBytes && !blocks_.empty(); blocks_.pop_back())
    bytes_ -= blocks_.back()->bytes.size();
  return blocks_.emplace_front(std::make_shared<Block>(std::move(block)));
}

}  // namespace diloco
