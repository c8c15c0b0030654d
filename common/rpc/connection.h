// A client's connection to the coordinator, made when it is first needed and
// again after it has broken.
//
//   Connection connection("run.example.org:7600", ChannelKind::kControl);
//   ASSIGN_OR_RETURN(const auto channel, connection.Get());
//   ... call, and if nothing answers: connection.Drop(channel) ...
//
// gRPC 1.51 tries a name's addresses one after the other, always from the
// first, and a call's deadline includes that time. So this class dials each
// address on a channel of its own, a moment apart, and keeps the first that
// answers. The attempt runs in the background, whoever waits for it.
#ifndef COMMON_RPC_CONNECTION_H_
#define COMMON_RPC_CONNECTION_H_

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <thread>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/base/mutex.h"
#include "common/rpc/channel.h"
#include "common/security/credentials.h"
#include "common/security/tcp_peer.h"

namespace diloco {

// Thread-safe.
class Connection {
 public:
  // Presents the process's credentials, and reconnects when they change.
  Connection(std::string target, ChannelKind kind);
  // Presents these instead. Null is plain text.
  Connection(std::string target, ChannelKind kind,
             const Credentials* credentials);
  ~Connection();

  // Returns a channel that is connected. UNAVAILABLE says what each address
  // did; that takes kConnectTime at most. DEADLINE_EXCEEDED after `wait`, and
  // CANCELLED once `cancelled` returns true, leave the attempt running.
  absl::StatusOr<std::shared_ptr<grpc::Channel>> Get(
      absl::Duration wait = absl::InfiniteDuration(),
      const std::function<bool()>& cancelled = nullptr);

  // A further channel to the address that answered last. The channel connects
  // when it is first used. Call Another only after Get has succeeded.
  std::shared_ptr<grpc::Channel> Another() const;
  // Returns where those channels lead, which may be a proxy.
  TcpPeer peer() const;

  // Something on the path may swallow packets without closing the connection,
  // so the next Get makes a new one. Returns false, and does nothing, if
  // `silent` has been replaced already.
  bool Drop(const std::shared_ptr<grpc::Channel>& silent);
  // Lets go of the connection without blaming its address.
  void Forget();

 private:
  std::shared_ptr<const Credentials> WantedCredentials() const;
  void StartAttempt() ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  const std::string target_;
  const ChannelKind kind_;
  // Absent if the connection follows the process's credentials.
  const std::optional<std::shared_ptr<const Credentials>> own_credentials_;
  std::atomic<bool> closing_ = false;

  mutable Mutex mu_;
  CondVar changed_;
  std::thread attempt_ ABSL_GUARDED_BY(mu_);
  bool connecting_ ABSL_GUARDED_BY(mu_) = false;
  uint64_t attempts_ended_ ABSL_GUARDED_BY(mu_) = 0;
  absl::Status outcome_ ABSL_GUARDED_BY(mu_);  // The last attempt's result.
  std::shared_ptr<grpc::Channel> channel_ ABSL_GUARDED_BY(mu_);
  // The address and credentials of the last attempt that succeeded.
  std::string address_ ABSL_GUARDED_BY(mu_);
  std::shared_ptr<const Credentials> credentials_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COMMON_RPC_CONNECTION_H_
