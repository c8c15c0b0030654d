#include "common/rpc/buffer_quota.h"

#include <dirent.h>

#include <algorithm>
#include <utility>

namespace diloco {
namespace {

// The buffers of all connections, apart from uploads. gRPC widens its windows
// without limit on a fast link, and resets arbitrary calls once the quota is
// spent. So the senders bound their uploads, and `extra` has room for them all.
constexpr size_t kQuotaBytes = 20 << 20;

constexpr size_t kQuotaPerConnection = 64 << 10;
constexpr size_t kMostCounted = 16384;

// A measurement keeps eight calls of 1 MiB in flight, and gRPC buffers them
// whole.
constexpr size_t kLoanBytes = 12 << 20;
constexpr size_t kMostLoans = 16;
constexpr absl::Duration kLoanTime = absl::Seconds(5);
// The windows of uploads may have grown into a loan, so it is taken back
// slowly.
constexpr size_t kRepaidPerResize = 256 << 10;

// gRPC does not count its connections; open files are close enough.
size_t QuotaBytesNow() {
  DIR* const files = opendir("/proc/self/fd");
  size_t count = 0;
  if (files != nullptr) {
    while (count < kMostCounted && readdir(files) != nullptr) ++count;
    closedir(files);
  }
  return kQuotaBytes + count * kQuotaPerConnection;
}

}  // namespace

BufferQuota::BufferQuota(std::function<size_t()> extra)
    : extra_(std::move(extra)),
      task_(absl::Milliseconds(100), [this] { Resize(); }) {}

bool BufferQuota::LendTo(const std::string& peer) {
  bool known = false;
  {
    MutexLock lock(&mu_);
    known = lent_until_.contains(peer);
    if (!known && lent_until_.size() >= kMostLoans) return false;
    lent_until_[peer] = Clock::Real()->Now() + kLoanTime;
  }
  if (!known) Resize();
  return true;
}

void BufferQuota::Resize() {
  const size_t own = QuotaBytesNow();
  const size_t extra = extra_ ? extra_() : 0;
  const Instant now = Clock::Real()->Now();
  MutexLock lock(&mu_);
  std::erase_if(lent_until_,
                [now](const auto& loan) { return loan.second < now; });
  lent_bytes_ = std::max(lent_until_.size() * kLoanBytes + extra,
                         lent_bytes_ - std::min(lent_bytes_, kRepaidPerResize));
  quota_.Resize(own + lent_bytes_);
}

}  // namespace diloco
