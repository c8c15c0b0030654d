// The ranks of an island meet at rank 0, which checks that they belong
// together.
#ifndef WORKER_ISLAND_RENDEZVOUS_H_
#define WORKER_ISLAND_RENDEZVOUS_H_

#include <functional>
#include <map>
#include <string>

#include "worker/island/placement.h"
#include "worker/island/rank_links.h"
#include "worker/train/collectives.h"

namespace diloco {

// Works like ExchangePort in c10d_group.h, which needs LibTorch.
using PortExchange = std::function<absl::StatusOr<int>(
    const std::string& store_host, int store_port, int port)>;

// Connects `links`. `settings` must be equal on all ranks, and `ready` is this
// rank's own failure so far, if any. Rank 0 returns the first problem of any
// rank, or names those that do not arrive in time. CANCELLED on a shutdown.
// Only a `place` with an agent's store needs `exchange_port`.
absl::StatusOr<GroupAddress> Rendezvous(
    const Placement& place, absl::Duration timeout,
    const std::map<std::string, std::string>& settings,
    const absl::Status& ready, RankLinks& links,
    const PortExchange& exchange_port = nullptr);

}  // namespace diloco

#endif  // WORKER_ISLAND_RENDEZVOUS_H_
