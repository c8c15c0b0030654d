// Reaches the sockets that gRPC hides: to end connections by force, where gRPC
// would wait for a peer, and to choose their congestion control.
#ifndef COMMON_RPC_CUT_CONNECTIONS_H_
#define COMMON_RPC_CUT_CONNECTIONS_H_

#include <set>
#include <vector>

#include "absl/functional/function_ref.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/security/tcp_peer.h"

namespace diloco {

// Calls `visit` for each open file descriptor of this process.
void ForEachDescriptor(absl::FunctionRef<void(int)> visit);

// Shuts down every connected TCP socket of this process whose own port is
// `port`: whoever reads or writes there gets an error. The sockets stay open,
// for their owner to close.
void CutConnections(int port);
// The same, but only those to `peers`.
void CutConnections(int port, const std::set<TcpPeer>& peers);

// A connection inherits the choice of the socket that listens at `port`.
void AskForBbrAt(int port);
void AskForBbrTo(const TcpPeer& peer);

std::vector<TcpPeer> ConnectedPeers(int port);

// Lets BBR measure idle connections afresh; call it before sending on them. BBR
// would otherwise replace the last sync's expired estimate with its next
// sample, however low, and pause in mid-sync to measure the round trip. It acts
// at most twice a second. Thread-safe.
class IdleBbr {
 public:
  void RestartAt(int port);
  void RestartTo(const TcpPeer& peer);

 private:
  bool IsDue();

  Mutex mu_;
  Instant next_ ABSL_GUARDED_BY(mu_) = -absl::InfiniteDuration();
};

}  // namespace diloco

#endif  // COMMON_RPC_CUT_CONNECTIONS_H_
