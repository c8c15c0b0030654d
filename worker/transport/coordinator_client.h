// The one implementation of CoordinatorPort. It encodes the calls, carries the
// session, judges the fencing of replies, and runs the transfers. Workers run
// it over gRPC (grpc_port.h); simulations and component tests run it over
// another Transport.
#ifndef WORKER_TRANSPORT_COORDINATOR_CLIENT_H_
#define WORKER_TRANSPORT_COORDINATOR_CLIENT_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "common/base/mutex.h"
#include "common/metrics/metrics.h"
#include "common/transfer/transfer.h"
#include "worker/transport/coordinator_port.h"
#include "worker/transport/fencing_guard.h"

namespace diloco {

struct ClientOptions {
  // The client fills in the queues, the counters, `shutdown` and `zstd`.
  TransferOptions transfer;
  uint64_t bulk_rate = 0;  // In bytes per second, each way; 0 is no limit.
  MetricsRegistry* metrics = nullptr;  // Not owned; may be null.
};

// Errors name the coordinator. Thread-safe.
class CoordinatorClient : public CoordinatorPort, public CallerIdentity {
 public:
  // The client calls `connect` once for control calls, and three times for
  // transfers.
  CoordinatorClient(
      ClientOptions options,
      const std::function<std::unique_ptr<Transport>(bool bulk)>& connect);

  absl::StatusOr<JoinReply> Join(const JoinCall& call) override;
  absl::StatusOr<RunView> Watch(uint64_t known_revision,
                                absl::Duration max_wait) override;
  absl::StatusOr<uint64_t> Report(const ProgressReport& report) override;
  absl::StatusOr<std::vector<RemoteFile>> Resolve(
      uint32_t fragment, std::optional<uint64_t> have_version) override;
  absl::Status ReportEval(uint64_t version, uint32_t slice, double loss_sum,
                          uint64_t tokens) override;
  absl::Status Leave(const std::string& reason) override;
  absl::StatusOr<UploadOutcome> Upload(const UpdateOffer& offer,
                                       const ReadableFile& file,
                                       const CancelFlag& cancel) override;
  absl::Status Download(const Digest& digest, uint64_t bytes,
                        const std::string& path,
                        const CancelFlag& cancel) override;
  absl::StatusOr<std::string> ReadText(const TextRange& range,
                                       const CancelFlag& cancel) override;
  void Shutdown() override;
  Traffic traffic() const override {
    return {.sent = traffic_.sent(), .received = traffic_.received()};
  }

  std::string session() const override;
  Fencing fencing() const override { return guard_.current(); }
  absl::Status Observe(const Fencing& asked, const v1::Fencing& reply) override;

 protected:
  // Returns `status` with the coordinator's name in front.
  absl::Status Named(const absl::Status& status) const;

  TransferOptions options_;  // Constant once calls have begun.

 private:
  // The call carries the session, and its reply is judged by its fencing.
  template <typename Request, typename Response>
  absl::Status CallInSession(Method method, Request* request,
                             Response* response, absl::Duration deadline);
  absl::Status Call(Method method, const google::protobuf::Message& request,
                    google::protobuf::Message* response,
                    absl::Duration deadline);
  // Reports what a transfer reached, in the log and as metrics.
  void Account(const char* direction, uint64_t bytes, const LinkUse& use,
               const LinkQueue& queue) const;

  MetricsRegistry* const metrics_;
  FencingGuard guard_;
  TrafficCounter traffic_;
  StoreNews store_news_;
  LinkQueue up_;
  LinkQueue down_;
  std::atomic<bool> shutdown_ = false;
  CallGroup control_calls_;
  const std::unique_ptr<Transport> control_;
  const std::unique_ptr<Transport> bulk_;
  // The connection for the downloads that run during an upload. On the upload's
  // connection, their requests and flow control would wait behind its bytes.
  const std::unique_ptr<Transport> duplex_;
  // On the control connection, a slow call of an upload would end the
  // heartbeats.
  UploadPipeline pipeline_;
  // The three options that the last join's reply set.
  std::atomic<bool> pipelined_ = false;
  std::atomic<bool> store_ = false;
  std::atomic<bool> zstd_ = false;

  mutable Mutex mu_;
  std::string session_ ABSL_GUARDED_BY(mu_);
  std::string run_ ABSL_GUARDED_BY(mu_);
  absl::Duration beat_deadline_ ABSL_GUARDED_BY(mu_);
  absl::Duration last_round_trip_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // WORKER_TRANSPORT_COORDINATOR_CLIENT_H_
