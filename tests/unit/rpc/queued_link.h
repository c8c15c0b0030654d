// A link in virtual time, with a queue in each direction in which heartbeats
// wait too. It does not model TCP: a connection has a top speed, and seeded
// stalls stand for its retransmissions.
#ifndef TESTS_UNIT_RPC_QUEUED_LINK_H_
#define TESTS_UNIT_RPC_QUEUED_LINK_H_

#include <algorithm>
#include <array>
#include <cstdint>
#include <random>

#include "common/base/fiber_world.h"
#include "common/transfer/link_rule.h"
#include "common/transfer/transfer_watch.h"

namespace diloco {

// All methods run on fibers.
class QueuedLink {
 public:
  enum Direction { kUp, kDown };
  struct Shape {
    double bytes_per_second = 0;  // The rate in each direction.
    absl::Duration round_trip;
    absl::Duration queue;  // A full one holds back the senders.
    absl::Duration stall;  // About one in three seconds of traffic.
  };

  QueuedLink(FiberWorld* world, const Shape& first, uint32_t seed)
      : shape(first), world_(world), random_(seed) {}

  // Returns once a small message has crossed, or false if `group` has ended.
  bool Signal(Direction direction, CallGroup* group) {
    const Instant now = world_->Now();
    const Instant leaves = std::clamp(free_[direction], now, now + shape.queue);
    return SleepUntil(leaves + shape.round_trip / 2, group);
  }

  // The same for `bytes` on one connection.
  bool Carry(Direction direction, size_t lane, uint64_t bytes,
             CallGroup* group) {
    constexpr double kSocketBytes = 3 << 20;
    Instant& connection = connections_[direction][lane];
    Instant left_at = world_->Now();
    for (auto rest = static_cast<double>(bytes); rest > 0;) {
      const double burst = std::min(rest, shape.bytes_per_second / 100);
      const double seconds = burst / shape.bytes_per_second;
      rest -= burst;
      connection = std::max(connection, world_->Now());
      if (std::bernoulli_distribution(seconds / 3)(random_))
        connection += shape.stall;
      const Instant turn = connection;
      connection += shape.round_trip * (burst / kSocketBytes);
      if (!SleepUntil(turn, group)) return false;
      left_at = free_[direction] =
          std::max(free_[direction], world_->Now()) + absl::Seconds(seconds);
      if (!SleepUntil(left_at - shape.queue, group)) return false;
    }
    return SleepUntil(left_at + shape.round_trip / 2, group);
  }

  Shape shape;

 private:
  bool SleepUntil(Instant when, CallGroup* group) {
    Mutex mu;
    WaitPoint ended(world_);
    const CallGroup::Member member(group, [&ended] { ended.SignalAll(); });
    MutexLock lock(&mu);
    if (!group->ended() && when > world_->Now())
      ended.WaitFor(&mu, when - world_->Now());
    return !group->ended();
  }

  FiberWorld* const world_;
  std::mt19937 random_;
  // When each direction and each of its connections can take more.
  std::array<Instant, 2> free_;
  std::array<std::array<Instant, kMaxConnections>, 2> connections_;
};

}  // namespace diloco

#endif  // TESTS_UNIT_RPC_QUEUED_LINK_H_
