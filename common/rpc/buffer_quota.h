// The memory that gRPC may use for a server's buffers. The quota follows the
// number of connections, because gRPC charges each to the quota and closes some
// when that runs out.
#ifndef COMMON_RPC_BUFFER_QUOTA_H_
#define COMMON_RPC_BUFFER_QUOTA_H_

#include <grpcpp/resource_quota.h>

#include <cstddef>
#include <functional>
#include <map>
#include <string>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/periodic_task.h"

namespace diloco {

// This class is thread-safe.
class BufferQuota {
 public:
  // `extra`, if set, is asked regularly how many more bytes are needed.
  explicit BufferQuota(std::function<size_t()> extra = nullptr);

  const grpc::ResourceQuota& get() const { return quota_; }

  // Adds room for a peer that measures its link, until a few seconds after its
  // last call. The peer's large requests would otherwise exhaust the quota, and
  // gRPC might then close the connection of an upload. Returns false if too
  // many others are measuring.
  bool LendTo(const std::string& peer);

 private:
  void Resize();

  const std::function<size_t()> extra_;
  grpc::ResourceQuota quota_{"server"};
  Mutex mu_;
  std::map<std::string, Instant> lent_until_ ABSL_GUARDED_BY(mu_);
  size_t lent_bytes_ ABSL_GUARDED_BY(mu_) = 0;
  PeriodicTask task_;
};

}  // namespace diloco

#endif  // COMMON_RPC_BUFFER_QUOTA_H_
