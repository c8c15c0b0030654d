// Limits anonymous connections by choosing which ones to close. No address is
// ever banned, because workers may share theirs with a stranger behind a proxy
// or NAT.
#ifndef COORDINATOR_ACCESS_CONNECTION_LIMITS_H_
#define COORDINATOR_ACCESS_CONNECTION_LIMITS_H_

#include <map>
#include <set>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/metrics/metrics.h"
#include "common/security/tcp_peer.h"

namespace diloco {

// A connection is anonymous until a call on it has been authenticated with a
// certificate.
inline constexpr size_t kMostAnonymousConnections = 256;
// Beyond this many, the connections of one name count as anonymous.
inline constexpr int kConnectionsPerName = 64;
inline constexpr int kRefusedTokensPerConnection = 3;
// A connection younger than this has priority over newer ones, so that a large
// group of workers gets through in batches.
inline constexpr absl::Duration kTimeToAuthenticate = absl::Seconds(3);

// ConnectionLimits is thread-safe.
class ConnectionLimits {
 public:
  ConnectionLimits(Clock* clock, MetricsRegistry* metrics);

  void Authenticated(const TcpPeer& peer, const std::string& name);
  void TokenRefused(const TcpPeer& peer);
  // Returns false, and marks the connection for closing, if it has presented
  // too many refused tokens.
  bool MayTryToken(const TcpPeer& peer);

  // Returns the connections among `open` that should be closed. `listed` is
  // when the caller began to collect that list. The network with the most
  // anonymous connections loses them first.
  std::set<TcpPeer> Sweep(const std::vector<TcpPeer>& open, Instant listed);

 private:
  struct Connection {
    Instant first_seen, last_seen;
    std::string name = "";
    int refused_tokens = 0;
    bool condemned = false;
  };

  Connection& See(const TcpPeer& peer) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  Clock* const clock_;
  Counter* const closed_;
  Mutex mu_;
  std::map<TcpPeer, Connection> connections_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COORDINATOR_ACCESS_CONNECTION_LIMITS_H_
