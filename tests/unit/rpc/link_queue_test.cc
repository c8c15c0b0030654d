// The pool's size, and the pace of a store's streams.
#include "common/transfer/link_queue.h"

#include "tests/support/catch.h"

namespace diloco {
namespace {

struct StoreStream {
  explicit StoreStream(uint64_t max_rate = 0)
      : queue(&clock, Threads::Real(), max_rate) {}

  // Returns the pace after calls of so many milliseconds.
  double After(std::initializer_list<int> calls) {
    for (const int took : calls) queue.AddCall(absl::Milliseconds(took), true);
    return queue.control().stream_pace;
  }
  // Returns the seconds to pause for `bytes`, without waiting.
  double Pass(uint64_t bytes, bool blocked = false) {
    absl::Duration total;
    const auto add = [&total](absl::Duration pause) {
      total += pause;
      return absl::OkStatus();
    };
    CHECK(queue.PaceStream(bytes, blocked, add).ok());
    return absl::ToDoubleSeconds(total);
  }
  void Carry(double rate, int tenths) {
    for (int i = 0; i < tenths; ++i) {
      clock.Advance(absl::Milliseconds(100));
      Pass(static_cast<uint64_t>(rate / 10), /*blocked=*/true);
    }
  }

  ManualClock clock;
  LinkQueue queue;
};

TEST_CASE_METHOD(StoreStream, "a link that stays long has a pool") {
  After({100});
  CHECK(queue.control().connections == 1);
  After({1});
  for (int i = 0; i < 16; ++i)
    queue.AddCall(absl::Milliseconds(190), /*idle=*/false);
  CHECK(queue.control().connections == 1);
  After({190});
  CHECK(queue.control().connections == kMaxConnections);
}

TEST_CASE_METHOD(StoreStream, "a late call paces a stream at nine tenths") {
  // What the system's buffers take at once is not the link's rate.
  Pass(4'000'000);
  Carry(1e6, 6);
  CHECK(After({10, 109}) == 0);
  CHECK(After({110}) == Approx(0.9e6));
  Pass(900'000);
  CHECK(Pass(900'000) == Approx(0.75));
  // Paced traffic does not show the link's rate either.
  Carry(0.5e6, 20);
  CHECK(After({500}) == Approx(0.9e6));
  CHECK(After({30}) == Approx(1.125e6));
  CHECK(After({30, 30, 30}) == 0);
}

TEST_CASE_METHOD(StoreStream, "each very late call halves a stream's pace") {
  After({20});
  Carry(1e6, 6);
  for (const double pace : {450e3, 225e3, 125e3, 125e3})
    CHECK(After({4000}) == Approx(pace));
  CHECK(After({20}) == Approx(0.9e6));
}

TEST_CASE_METHOD(StoreStream, "one retransmission does not throttle a stream") {
  Carry(4e6, 6);
  clock.Advance(absl::Seconds(1));
  Pass(5'000, /*blocked=*/true);
  CHECK(After({100, 100, 400, 100, 400}) == 0);
  CHECK(After({400}) == Approx(1.8e6));
  Carry(0.1e6, 5);
  CHECK(After({400}) == Approx(0.09e6));
}

TEST_CASE_METHOD(StoreStream, "a fast stream is not paced") {
  Carry(50e6, 6);
  CHECK(After({1, 2000}) == 0);
}

TEST_CASE("a pause ends with the pace, but not before bulk.max_rate allows") {
  const uint64_t max_rate = GENERATE(0, 10'000);
  StoreStream stream(max_rate);
  stream.Carry(100, 20);  // Almost an outage.
  stream.After({1, 500});
  stream.Pass(1'000'000);
  REQUIRE(stream.Pass(0) > 3 * 3600);
  const Instant start = stream.clock.Now();
  const auto pause = [&](absl::Duration time) {
    stream.clock.Advance(time);
    stream.After({1});
    return absl::OkStatus();
  };
  REQUIRE(stream.queue.PaceStream(0, false, pause).ok());
  CHECK(absl::ToDoubleSeconds(stream.clock.Now() - start) ==
        Approx(max_rate == 0 ? 3 : 102.751));
  // The next pace starts without the old debt.
  REQUIRE(stream.After({500}) > 0);
  CHECK(stream.Pass(0) == 0);
}

}  // namespace
}  // namespace diloco
