#include "common/transfer/line.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "common/base/status_macros.h"

namespace diloco {
namespace {

constexpr absl::Duration kLongLink = absl::Milliseconds(10);
// The least that a pool has in flight takes a second at this many bytes/s.
constexpr double kNarrowLink = 0.5e6;
// Packet loss delays fewer of the last 16 calls than this.
constexpr int kLateCallsOfQueue = 3;

// Shorter waits are scheduling.
constexpr absl::Duration kWait = absl::Milliseconds(1);
constexpr absl::Duration kInterval = absl::Milliseconds(500);

// Of a call, beyond the way's own time.
constexpr absl::Duration kLate = absl::Milliseconds(100);
// A queue this deep takes too long to drain at the usual pace, and the
// measurement that the pace follows from may be too high.
constexpr absl::Duration kVeryLate = absl::Seconds(1);
// Of what was measured. Calls may also be late because of other traffic.
constexpr double kLeastShare = 0.125;
// A download's chunk may take many seconds on a slow link. A halved pace does
// not stretch its pause beyond this, since the queue has drained by then.
constexpr absl::Duration kLongestDrain = absl::Seconds(4);
// On a faster line a queue of a MiB delays nobody: something else was late.
constexpr double kFastLine = 12.5e6;
// Of what the line carries; the rest drains the queue in front of it.
constexpr double kShare = 0.9;
constexpr double kRaise = 1.25;
// Of what was measured: the line has become faster, or something else was late.
constexpr double kUnpaced = 2;
// How often a pause checks whether the pace still holds.
constexpr absl::Duration kPauseSlice = absl::Seconds(1);

}  // namespace

Line::Line(Clock* clock, RateLimiter* limit)
    : clock_(clock), limit_(limit), bucket_(0, clock) {
  round_trips_.fill(absl::InfiniteDuration());
}

void Line::NoteRoundTrip(absl::Duration took) {
  const bool pooled = connections() > 1;
  MutexLock lock(&mu_);
  round_trips_[next_round_trip_] = took;
  next_round_trip_ = (next_round_trip_ + 1) % round_trips_.size();
  const bool late = took >= RoundTrip() + kLate;
  const bool was_late = std::exchange(last_call_late_, late);
  const double capacity = Capacity();
  const double usual = kShare * capacity;
  if (took >= RoundTrip() + kVeryLate && capacity < kFastLine) {
    const double halved = (pace_ > 0 ? std::min(pace_, usual) : usual) / 2;
    SetPace(std::max(halved, kLeastShare * capacity));
  } else if (late) {
    if (was_late || !pooled) SetPace(capacity < kFastLine ? usual : 0);
  } else if (pace_ > kUnpaced * capacity) {
    SetPace(0);
  } else {
    SetPace(pace_ == 0 ? 0 : std::max(kRaise * pace_, usual));
  }
}

double Line::Capacity() const { return std::max(rate_, previous_rate_ / 2); }

absl::Duration Line::RoundTrip() const {
  return *std::min_element(round_trips_.begin(), round_trips_.end());
}

void Line::SetPace(double pace) {
  pace_ = pace;
  bucket_.SetRate(static_cast<uint64_t>(pace));
}

void Line::Start(bool pipelined) {
  MutexLock lock(&mu_);
  if (!pipelined || clock_->Now() - passed_at_ > kLate) full_at_.reset();
}

void Line::Passed(uint64_t bytes, absl::Duration waited) {
  MutexLock lock(&mu_);
  const Instant now = clock_->Now();
  passed_at_ = now;
  since_full_ += bytes;
  if (waited < kWait) return;
  if (!full_at_.has_value()) {
    full_at_ = now;
    since_full_ = 0;
  } else if (now - *full_at_ >= kInterval) {
    Measure(now);
  }
}

void Line::Measure(Instant now) {
  previous_rate_ = rate_;
  rate_ =
      static_cast<double>(since_full_) / absl::ToDoubleSeconds(now - *full_at_);
  full_at_ = now;
  since_full_ = 0;
}

uint64_t Line::Charge(uint64_t bytes) const {
  MutexLock lock(&mu_);
  const double usual = kShare * Capacity();
  if (pace_ == 0 || pace_ >= usual) return bytes;
  const double at_usual_pace = static_cast<double>(bytes) * pace_ / usual;
  return std::min(
      bytes, static_cast<uint64_t>(std::max(
                 at_usual_pace, pace_ * absl::ToDoubleSeconds(kLongestDrain))));
}

absl::Status Line::Pace(uint64_t bytes,
                        absl::FunctionRef<absl::Status(absl::Duration)> pause) {
  const absl::Duration paced = bucket_.Take(Charge(bytes));
  const absl::Duration limited = TakeLast(bytes);
  if (std::max(paced, limited) > absl::ZeroDuration()) {
    MutexLock lock(&mu_);
    full_at_.reset();
  }
  RETURN_IF_ERROR(pause(limited));
  for (absl::Duration left = paced - limited;
       left > absl::ZeroDuration() && pace() > 0; left -= kPauseSlice)
    RETURN_IF_ERROR(pause(std::min(left, kPauseSlice)));
  return absl::OkStatus();
}

absl::Duration Line::TakeLast(uint64_t bytes) {
  return limit_ == nullptr ? absl::ZeroDuration() : limit_->Take(bytes);
}

uint64_t Line::MaxPiece() const {
  MutexLock lock(&mu_);
  return pace_ == 0
             ? ~0ull
             : static_cast<uint64_t>(pace_ * absl::ToDoubleSeconds(kLate) / 2);
}

std::optional<uint64_t> Line::OppositeWindow() const {
  constexpr absl::Duration kQueue = absl::Milliseconds(30);
  MutexLock lock(&mu_);
  if (rate_ == 0 || rate_ >= kFastLine ||
      RoundTrip() == absl::InfiniteDuration() ||
      clock_->Now() - passed_at_ > kInterval)
    return std::nullopt;
  return static_cast<uint64_t>(rate_ *
                               absl::ToDoubleSeconds(RoundTrip() + kQueue));
}

std::optional<uint64_t> Line::NarrowWindow() const {
  MutexLock lock(&mu_);
  if (rate_ == 0 || Capacity() >= kNarrowLink ||
      RoundTrip() == absl::InfiniteDuration())
    return std::nullopt;
  // One of two ranges arrives while the next is requested.
  return static_cast<uint64_t>(
      Capacity() * absl::ToDoubleSeconds(2 * RoundTrip() + kVeryLate / 2));
}

int Line::connections() const {
  MutexLock lock(&mu_);
  const absl::Duration least = RoundTrip();
  int calls = 0, late = 0;
  for (const absl::Duration took : round_trips_) {
    if (took == absl::InfiniteDuration()) continue;
    if (took >= least + kVeryLate) return 1;
    // A narrow link that delays calls at all is full.
    if (took >= least + kLate && rate_ > 0 && rate_ < kNarrowLink &&
        ++late == kLateCallsOfQueue)
      return 1;
    ++calls;
  }
  // The first call may have paid for a handshake.
  return calls > 1 && least > kLongLink && least < kVeryLate ? kMaxConnections
                                                             : 1;
}

size_t Line::NextConnection() {
  const auto pool = static_cast<size_t>(connections());
  MutexLock lock(&mu_);
  return next_connection_++ % pool;
}

bool Line::AdmitPart(uint64_t bytes) {
  constexpr uint64_t kLeastInFlight = 768 << 10;
  const bool pooled = connections() > 1;
  MutexLock lock(&mu_);
  if (pooled && in_flight_ >= std::max(kLeastInFlight, 2 * bytes) &&
      static_cast<double>(in_flight_) >=
          2 * rate_ * absl::ToDoubleSeconds(RoundTrip()))
    return false;
  in_flight_ += bytes;
  return true;
}

void Line::EndPart(uint64_t bytes) {
  MutexLock lock(&mu_);
  in_flight_ -= bytes;
}

void Line::SetUsed(size_t connections) {
  MutexLock lock(&mu_);
  used_ = connections;
}

size_t Line::used() const {
  MutexLock lock(&mu_);
  return used_;
}

double Line::bytes_per_second() const {
  MutexLock lock(&mu_);
  return rate_;
}

double Line::pace() const {
  MutexLock lock(&mu_);
  return pace_;
}

}  // namespace diloco
