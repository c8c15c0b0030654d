#include "common/rpc/blob_connections.h"

#include <utility>

#include "common/base/status_macros.h"
#include "common/bucket/http_client.h"

namespace diloco {

absl::StatusOr<std::shared_ptr<grpc::Channel>> BlobConnections::Connect(
    const Cancellation& cancel) {
  ASSIGN_OR_RETURN(std::shared_ptr<grpc::Channel> channel,
                   first_.Get(absl::InfiniteDuration(),
                              [&cancel] { return cancel.requested(); }));
  MutexLock lock(&mu_);
  if (std::exchange(channel_, channel) != channel) others_.clear();
  return channel;
}

std::shared_ptr<v1::Blob::StubInterface> BlobConnections::Get(size_t number) {
  MutexLock lock(&mu_);
  if (number == 0) return v1::Blob::NewStub(channel_);
  while (others_.size() < number) others_.push_back(first_.Another());
  return v1::Blob::NewStub(others_[number - 1]);
}

std::shared_ptr<HttpClient> BlobConnections::StoreClient() {
  MutexLock lock(&mu_);
  if (store_ == nullptr) store_ = std::make_shared<HttpClient>();
  return store_;
}

void BlobConnections::Renew() {
  MutexLock lock(&mu_);
  first_.Drop(channel_);
}

void BlobConnections::Doubt() {
  ++doubts_;
  first_.Forget();
  MutexLock lock(&mu_);
  store_.reset();
}

std::function<bool()> BlobConnections::DoubtedFromNow() const {
  return [this, before = doubts_.load()] { return doubts_ != before; };
}

}  // namespace diloco
