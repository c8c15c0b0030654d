// The bulk connections to one peer: made when first used, kept warm between
// transfers, since a fresh one takes a second to reach its rate over a long
// way.
#ifndef COMMON_RPC_BLOB_CONNECTIONS_H_
#define COMMON_RPC_BLOB_CONNECTIONS_H_

#include <atomic>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "common/base/mutex.h"
#include "common/rpc/connection.h"
#include "common/rpc/transfer_watch.h"
#include "diloco/v1/blob.grpc.pb.h"

namespace diloco {

class HttpClient;

// Thread-safe.
class BlobConnections {
 public:
  // `target` is host:port.
  explicit BlobConnections(std::string target)
      : first_(std::move(target), ChannelKind::kBulk) {}

  // Waits for the first connection and returns it. Errors are those of
  // Connection::Get.
  absl::StatusOr<std::shared_ptr<grpc::Channel>> Connect(
      const Cancellation& cancel);
  // Call it only after Connect has succeeded. All lead to the same address.
  std::shared_ptr<v1::Blob::StubInterface> Get(size_t number);
  // Its connections to a store stay open from one transfer to the next.
  std::shared_ptr<HttpClient> StoreClient();

  // Something on the way may swallow what is sent without closing: the next
  // Connect opens new ones.
  void Renew();
  // Another connection to the peer has fallen silent, so these may have too.
  void Doubt();
  // Returns a test of whether Doubt has been called since now.
  std::function<bool()> DoubtedFromNow() const;

 private:
  Connection first_;
  std::atomic<uint64_t> doubts_ = 0;
  Mutex mu_;
  std::shared_ptr<grpc::Channel> channel_ ABSL_GUARDED_BY(mu_);  // The first.
  std::shared_ptr<HttpClient> store_ ABSL_GUARDED_BY(mu_);
  // The others, from number 1 on.
  std::vector<std::shared_ptr<grpc::Channel>> others_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COMMON_RPC_BLOB_CONNECTIONS_H_
