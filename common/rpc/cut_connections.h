// Reaches the sockets that gRPC hides: to end connections by force, where gRPC
// would wait for a peer, and to choose their congestion control.
#ifndef COMMON_RPC_CUT_CONNECTIONS_H_
#define COMMON_RPC_CUT_CONNECTIONS_H_

#include <set>
#include <vector>

#include "common/security/tcp_peer.h"

namespace diloco {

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

}  // namespace diloco

#endif  // COMMON_RPC_CUT_CONNECTIONS_H_
