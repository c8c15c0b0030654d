#include "common/transfer/line.h"

#include "tests/support/catch.h"
#include "tests/support/pacing.h"

namespace diloco {
namespace {

constexpr double kMega = 1e6;

// `seconds` in which the line carries `rate` and the sender waits for it, in
// pieces of a tenth.
void Carry(ManualClock* clock, Line* line, double rate, double seconds) {
  for (int i = 0; i < static_cast<int>(seconds * 10 + 0.5); ++i) {
    clock->Advance(absl::Milliseconds(100));
    line->Passed(static_cast<uint64_t>(rate / 10), absl::Milliseconds(50));
  }
}

TEST_CASE("C5.6 a long link has a pool, however slow its connections are") {
  ManualClock clock;
  Line line(&clock, nullptr);
  for (int i = 0; i < 2; ++i) line.NoteRoundTrip(absl::Milliseconds(100));
  line.Start();
  Carry(&clock, &line, 0.1 * kMega, 2);
  REQUIRE(line.connections() == kMaxConnections);
  for (size_t i = 0; i < 20; ++i)
    CHECK(line.NextConnection() == i % kMaxConnections);
  // More connections would only fill a deep queue faster.
  line.NoteRoundTrip(absl::Seconds(2));
  CHECK(line.connections() == 1);
  CHECK(line.NextConnection() == 0);
}

TEST_CASE("a line is measured between two waits") {
  ManualClock clock;
  Line line(&clock, nullptr);
  REQUIRE(line.bytes_per_second() == 0);
  line.Start();
  // What the buffers of the system took at once is not the line's rate.
  line.Passed(4'000'000, absl::ZeroDuration());
  Carry(&clock, &line, 2 * kMega, 0.6);
  REQUIRE(line.bytes_per_second() == Approx(2 * kMega));
  // Nor is what a sender brings that is not held back.
  clock.Advance(absl::Seconds(10));
  line.Passed(1000, absl::ZeroDuration());
  REQUIRE(line.bytes_per_second() == Approx(2 * kMega));
  // A new stream finds the buffers empty.
  line.Start();
  line.Passed(4'000'000, absl::Milliseconds(50));
  Carry(&clock, &line, 1 * kMega, 0.5);
  REQUIRE(line.bytes_per_second() == Approx(1 * kMega));
}

TEST_CASE("short pipelined streams are measured, and limit the other way") {
  ManualClock clock;
  Line line(&clock, nullptr);
  line.NoteRoundTrip(absl::Milliseconds(70));
  for (int fragment = 0; fragment < 4; ++fragment) {
    CHECK(line.OppositeWindow().has_value() == (fragment == 3));
    line.Start(/*pipelined=*/true);
    Carry(&clock, &line, 2 * kMega, 0.2);
  }
  CHECK(static_cast<double>(line.OppositeWindow().value_or(0)) ==
        Approx(0.2 * kMega));
  // The pause between two syncs is no part of the line's rate.
  clock.Advance(absl::Seconds(10));
  CHECK_FALSE(line.OppositeWindow().has_value());
  line.Start(/*pipelined=*/true);
  Carry(&clock, &line, 20 * kMega, 0.6);
  CHECK(line.bytes_per_second() == Approx(20 * kMega));
  CHECK_FALSE(line.OppositeWindow().has_value());
}

TEST_CASE("a pool takes a further part only when an earlier one has arrived") {
  ManualClock clock;
  Line line(&clock, nullptr);
  for (int i = 0; i < 2; ++i) line.NoteRoundTrip(absl::Milliseconds(100));
  for (int i = 0; i < 2; ++i) CHECK(line.AdmitPart(1 << 20));
  CHECK_FALSE(line.AdmitPart(1 << 20));
  line.EndPart(1 << 20);
  CHECK(line.AdmitPart(1 << 20));
}

TEST_CASE("the smallest of the last 16 round trips counts") {
  ManualClock clock;
  Line line(&clock, nullptr);
  line.Start();
  Carry(&clock, &line, 100 * kMega, 2);
  REQUIRE(line.connections() == 1);  // Nothing is known of the way.
  line.NoteRoundTrip(absl::Milliseconds(1));
  for (int i = 0; i < 15; ++i) line.NoteRoundTrip(absl::Milliseconds(190));
  Carry(&clock, &line, 100 * kMega, 1);
  REQUIRE(line.connections() == 1);
  line.NoteRoundTrip(absl::Milliseconds(190));
  Carry(&clock, &line, 100 * kMega, 1);
  REQUIRE(line.connections() == kMaxConnections);
}

TEST_CASE("a late answer paces bulk at nine tenths of what was measured") {
  ManualClock clock;
  Line line(&clock, nullptr);
  line.NoteRoundTrip(absl::Milliseconds(10));
  line.Start();
  Carry(&clock, &line, 1 * kMega, 1);
  REQUIRE(line.pace() == 0);
  REQUIRE(PauseFor(line, 10'000'000) == absl::ZeroDuration());
  line.NoteRoundTrip(absl::Milliseconds(109));  // Not yet late.
  REQUIRE(line.pace() == 0);
  line.NoteRoundTrip(absl::Milliseconds(110));
  REQUIRE(line.pace() == Approx(0.9 * kMega));
  REQUIRE(line.MaxPiece() == 45'000);
  PauseFor(line, 900'000);
  REQUIRE(absl::ToDoubleSeconds(PauseFor(line, 900'000)) == Approx(0.75));
  // What passes at the pace says nothing about the line.
  for (int i = 0; i < 20; ++i) {
    Carry(&clock, &line, 0.5 * kMega, 0.1);
    REQUIRE(PauseFor(line, 100'000) > absl::ZeroDuration());
  }
  REQUIRE(line.bytes_per_second() == Approx(1 * kMega));
  line.NoteRoundTrip(absl::Milliseconds(500));
  REQUIRE(line.pace() == Approx(0.9 * kMega));
  // A line that has become slower than the pace does.
  clock.Advance(absl::Seconds(10));
  Carry(&clock, &line, 0.5 * kMega, 1);
  REQUIRE(line.bytes_per_second() == Approx(0.5 * kMega));
  line.NoteRoundTrip(absl::Milliseconds(500));
  REQUIRE(line.pace() == Approx(0.45 * kMega));
  // Those on time let it have more, until it is as before.
  line.NoteRoundTrip(absl::Milliseconds(30));
  REQUIRE(line.pace() == Approx(0.5625 * kMega));
  for (int i = 0; i < 5; ++i) line.NoteRoundTrip(absl::Milliseconds(30));
  REQUIRE(line.pace() == 0);
  REQUIRE(line.MaxPiece() > 1 << 20);
}

TEST_CASE("each answer that is a second late halves the pace, to an eighth") {
  ManualClock clock;
  Line line(&clock, nullptr);
  line.NoteRoundTrip(absl::Milliseconds(20));
  line.Start();
  Carry(&clock, &line, 1 * kMega, 1);
  for (const double share : {0.45, 0.225, 0.125, 0.125}) {
    line.NoteRoundTrip(absl::Seconds(4));
    REQUIRE(line.pace() == Approx(share * kMega));
  }
  // The pause for a large chunk is no longer than at the usual pace.
  PauseFor(line, 9'000'000);
  REQUIRE(absl::ToDoubleSeconds(PauseFor(line, 1)) == Approx(9.75));
  // The queue has drained.
  line.NoteRoundTrip(absl::Milliseconds(20));
  REQUIRE(line.pace() == Approx(0.9 * kMega));
}

TEST_CASE("a retransmission at the end of a part does not throttle the line") {
  ManualClock clock;
  Line line(&clock, nullptr);
  line.NoteRoundTrip(absl::Milliseconds(100));
  line.Start(/*pipelined=*/true);
  Carry(&clock, &line, 4 * kMega, 0.6);
  clock.Advance(absl::Seconds(1));
  line.Passed(5'000, absl::Seconds(1));
  for (int i = 0; i < 2; ++i) line.NoteRoundTrip(absl::Milliseconds(400));
  CHECK(line.pace() == Approx(1.8 * kMega));
  // The next sample confirms the fall.
  Carry(&clock, &line, 0.1 * kMega, 0.5);
  line.NoteRoundTrip(absl::Milliseconds(400));
  CHECK(line.pace() == Approx(0.09 * kMega));
}

TEST_CASE("a pool is paced after two late calls in a row") {
  ManualClock clock;
  Line line(&clock, nullptr);
  Carry(&clock, &line, 4 * kMega, 1);
  for (const int took : {100, 100, 400, 100, 400}) {
    line.NoteRoundTrip(absl::Milliseconds(took));
    CHECK(line.pace() == 0);
  }
  line.NoteRoundTrip(absl::Milliseconds(400));
  CHECK(line.pace() == Approx(3.6 * kMega));
}

TEST_CASE("a pause ends with the pace, but not before bulk.max_rate allows") {
  const uint64_t max_rate = GENERATE(0, 10'000);
  ManualClock clock;
  RateLimiter limit(max_rate, &clock);
  Line line(&clock, &limit);
  line.NoteRoundTrip(absl::Milliseconds(1));
  Carry(&clock, &line, 100, 2);  // Almost an outage.
  line.NoteRoundTrip(absl::Milliseconds(500));
  PauseFor(line, 1'000'000);
  REQUIRE(PauseFor(line, 0) > absl::Hours(3));
  const Instant start = clock.Now();
  const auto pause_while_calls_are_on_time = [&](absl::Duration time) {
    clock.Advance(time);
    line.NoteRoundTrip(absl::Milliseconds(1));
    return absl::OkStatus();
  };
  REQUIRE(line.Pace(0, pause_while_calls_are_on_time).ok());
  CHECK(absl::ToDoubleSeconds(clock.Now() - start) ==
        Approx(max_rate == 0 ? 4 : 103.75));
  // The next pace starts without the old debt.
  line.NoteRoundTrip(absl::Milliseconds(500));
  REQUIRE(line.pace() > 0);
  CHECK(PauseFor(line, 0) == absl::ZeroDuration());
}

TEST_CASE("a download requests little ahead only on a narrow line") {
  ManualClock clock;
  Line line(&clock, nullptr);
  line.NoteRoundTrip(absl::Milliseconds(250));
  CHECK_FALSE(line.NarrowWindow().has_value());
  Carry(&clock, &line, 0.1 * kMega, 1);
  CHECK(line.NarrowWindow() == 100'000);
  Carry(&clock, &line, 1 * kMega, 1);
  CHECK_FALSE(line.NarrowWindow().has_value());
}

TEST_CASE("a fast line is not paced, and bulk.max_rate holds besides") {
  ManualClock clock;
  RateLimiter limit(1'000'000, &clock);
  Line line(&clock, &limit);
  line.NoteRoundTrip(absl::Milliseconds(1));
  line.Start();
  Carry(&clock, &line, 50 * kMega, 1);
  line.NoteRoundTrip(absl::Seconds(1));
  REQUIRE(line.pace() == 0);
  PauseFor(line, 1'000'000);
  REQUIRE(absl::ToDoubleSeconds(PauseFor(line, 1)) == Approx(0.75));
}

}  // namespace
}  // namespace diloco
