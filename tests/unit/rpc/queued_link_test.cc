// The link's queues and rule in a closed loop, over a simulated link.
#include "tests/unit/rpc/queued_link.h"

#include <memory>
#include <vector>

#include "common/rpc/grpc_transport.h"
#include "common/transfer/range_mover.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

constexpr double kMbit = 125'000;
// The last of 16 results adds 6% to the link's limit, a pace that drains the
// queue 5%, and round trips and the other direction's queue the rest.
constexpr double kSteadySync = 1.25;

// A worker whose ranges have sizes but no content.
class QueuedSite {
 public:
  using enum QueuedLink::Direction;

  explicit QueuedSite(const QueuedLink::Shape& shape, uint32_t seed = 1,
                      uint64_t max_rate = 0)
      : link(&world, shape, seed),
        queues_{{{&world, &world, max_rate}, {&world, &world, max_rate}}} {}

  // Runs `work` beside a heartbeat each second, and returns its seconds.
  double Time(const std::function<void()>& work) {
    std::optional<absl::Duration> took;
    world.Spawn(world.NewGroup(), [&] {
      for (; !took.has_value(); world.Sleep(absl::Seconds(1))) Beat();
    });
    world.Spawn(world.NewGroup(), [&] {
      world.Sleep(absl::Seconds(3));
      const Instant start = world.Now();
      work();
      took = world.Now() - start;
    });
    while (world.Step()) {
    }
    return absl::ToDoubleSeconds(took.value());
  }

  // Each part's result comes down once the part has gone up.
  double Sync(double bytes, uint64_t parts = 16) {
    return Time([&] {
      std::vector<std::unique_ptr<Threads::Thread>> threads(parts);
      for (uint64_t part = 0; part < parts; ++part) {
        threads[part] = world.Start([&, part] {
          for (const auto direction : {kUp, kDown})
            Move(direction, static_cast<uint64_t>(bytes) / parts, part);
        });
      }
      for (const auto& thread : threads) thread->Join();
    });
  }

  // Returns a sync's time as a multiple of the link's limit, which is the time
  // of its bytes in one direction.
  double SyncInLimits(double bytes) {
    return Sync(bytes) * link.shape.bytes_per_second / bytes;
  }

  LinkUse Move(QueuedLink::Direction direction, uint64_t bytes, uint64_t rank) {
    TransferOptions options;
    options.clock = &world;
    options.threads = &world;
    options.queue = &queues_[direction];
    options.rank = rank;
    LinkUse use;
    options.use = &use;
    options.show_progress = false;
    const TransferCancel never = false;
    Transfer transfer(unused_.get(), options, "", "", bytes, never);
    const auto move = [&](RangeCall& call) {
      call.on_wire = call.bytes;
      const bool arrived =
          (direction == kUp || link.Signal(kUp, &call.group)) &&
          link.Carry(direction, call.lane, call.bytes, &call.group) &&
          (direction == kDown || link.Signal(kDown, &call.group));
      return arrived ? absl::OkStatus() : absl::CancelledError();
    };
    uint64_t kept = 0;
    const auto keep = [&kept](const RangeCall& call) {
      if (call.offset == kept) kept += call.bytes;
      return absl::OkStatus();
    };
    CHECK(RangeMover(&transfer, move, keep).Run(0, kMaxRangesOfFile).ok());
    CHECK(kept == bytes);
    return use;
  }

  FiberWorld world;
  QueuedLink link;
  double worst_heartbeat = 0;

 private:
  void Beat() {
    CallGroup group;
    const Instant start = world.Now();
    link.Signal(kUp, &group);
    link.Signal(kDown, &group);
    const absl::Duration took = world.Now() - start;
    worst_heartbeat = std::max(worst_heartbeat, absl::ToDoubleSeconds(took));
    const bool idle =
        queues_[kUp].IdleSince(start) && queues_[kDown].IdleSince(start);
    for (LinkQueue& queue : queues_) queue.AddCall(took, idle);
  }

  std::array<LinkQueue, 2> queues_;
  const std::unique_ptr<Transport> unused_ =
      MakeGrpcTransport("127.0.0.1:1", ChannelKind::kBulk);
};

TEST_CASE("syncs fill every link and leave room for heartbeats") {
  const double mbit = GENERATE(1, 50, 1000);
  const int round_trip = GENERATE(1, 100);
  const int queue = GENERATE(20, 8000);
  const int stall = GENERATE(0, 300);
  CAPTURE(mbit, round_trip, queue, stall);
  QueuedSite site({mbit * kMbit, absl::Milliseconds(round_trip),
                   absl::Milliseconds(queue), absl::Milliseconds(stall)});
  const double bytes = 10 * mbit * kMbit;
  // A run begins with the model's download.
  CHECK(site.Time([&] {
    site.Move(QueuedLink::kDown, static_cast<uint64_t>(bytes), 0);
  }) < 14);
  CHECK(site.Sync(bytes) < 15);
  for (int i = 0; i < 4; ++i)
    CHECK(site.SyncInLimits(bytes) < (stall > 0 ? 1.4 : kSteadySync));
  CHECK(site.Sync(bytes, /*parts=*/1) < (stall > 0 ? 27 : 22));
  CHECK(site.worst_heartbeat < 2);
}

TEST_CASE("a connection's long stall does not hold up a sync") {
  QueuedSite site({50 * kMbit, absl::Milliseconds(100), absl::Milliseconds(100),
                   absl::Seconds(5)},
                  GENERATE(1, 2, 3));
  site.Sync(100 * kMbit);
  int slow = 0;
  for (int i = 0; i < 20; ++i) slow += site.Sync(100 * kMbit) > 3.5;
  CHECK(slow <= 2);
}

TEST_CASE("the window follows a link that becomes slower, and faster again") {
  QueuedSite site({100 * kMbit,
                   absl::Milliseconds(GENERATE(1, 100)),
                   absl::Seconds(30),
                   {}});
  site.Sync(1000 * kMbit);
  site.link.shape.bytes_per_second = 5 * kMbit;
  site.Sync(300 * kMbit);
  site.worst_heartbeat = 0;
  // The transfer outlasts the memory of any heartbeat on an idle link.
  // The rule's floor, an eighth of its best rate, is above this link's rate, so
  // each direction's answers wait in the other's queue.
  CHECK(site.SyncInLimits(1000 * kMbit) < 1.5);
  CHECK(site.worst_heartbeat < 2);
  site.link.shape.bytes_per_second = 100 * kMbit;
  // A direction finds its rate once the other's queue has drained, so at worst
  // the two take turns.
  CHECK(site.SyncInLimits(1000 * kMbit) < 2);
  CHECK(site.SyncInLimits(1000 * kMbit) < kSteadySync);
}

TEST_CASE("a queue that others keep full does not starve a site") {
  QueuedSite site({50 * kMbit, absl::Milliseconds(20), absl::Seconds(1), {}});
  site.Time([] {});
  site.link.shape.round_trip += absl::Milliseconds(300);
  // The first sync grows its window from 128 KiB, at 16 times the RTT that the
  // site measured first.
  CHECK(site.SyncInLimits(500 * kMbit) < 2.5);
  CHECK(site.SyncInLimits(500 * kMbit) < 1.4);
}

TEST_CASE("a transfer reports the connections that it used") {
  QueuedSite site({50 * kMbit, absl::Milliseconds(100), absl::Seconds(1), {}});
  site.Time([&] {
    CHECK(site.Move(QueuedLink::kUp, 5'000'000, 0).lanes.all());
    CHECK(site.Move(QueuedLink::kUp, 1000, 0).lanes.count() == 1);
  });
}

TEST_CASE("transfers share bulk.max_rate, and a lower rank goes first") {
  QueuedSite site({1000 * kMbit,
                   absl::Milliseconds(GENERATE(1, 100)),
                   absl::Seconds(1),
                   {}},
                  /*seed=*/1, /*max_rate=*/1'000'000);
  absl::Duration urgent;
  const double all = site.Time([&] {
    const auto text =
        site.world.Start([&] { site.Move(QueuedLink::kDown, 20'000'000, 1); });
    site.world.Sleep(absl::Seconds(3));
    const Instant start = site.world.Now();
    site.Move(QueuedLink::kDown, 5'000'000, 0);
    urgent = site.world.Now() - start;
    text->Join();
  });
  CHECK(all == Approx(25).margin(0.5));
  CHECK(absl::ToDoubleSeconds(urgent) == Approx(5).margin(0.5));
}

}  // namespace
}  // namespace diloco
