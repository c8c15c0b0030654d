#include "common/transfer/link_rule.h"

#include <algorithm>
#include <numeric>

namespace diloco {
namespace {

constexpr size_t kCallsKept = 16;
constexpr size_t kRangesKept = 2 * kMaxRanges;
// Beyond this round trip, loss or TCP's buffers limit a single connection.
constexpr absl::Duration kLongLink = absl::Milliseconds(10);
// A call that is this much slower than the round trip has stood in a queue.
constexpr absl::Duration kLate = absl::Milliseconds(100);
constexpr absl::Duration kVeryLate = absl::Seconds(1);

constexpr uint64_t kLeastRangeBytes = 16 << 10;
constexpr size_t kLeastRanges = 4;
constexpr uint64_t kFirstWindow = 128 << 10;
constexpr double kTopRate = 5e8;  // About what a coordinator can store.
// A shaper lets a short burst through at any speed.
constexpr absl::Duration kShortestSample = absl::Milliseconds(20);

// The rate has settled once it has held, within this factor, for
// kRoundTripsToSettle round trips. The pace then lies just above it, so that a
// faster link is noticed, or just below it while a queue grows.
constexpr double kClearChange = 1.25;
constexpr int kRoundTripsToSettle = 6;
constexpr double kProbingGain = 1.05;
constexpr double kDrainingGain = 0.95;
constexpr absl::Duration kGrowingQueue = absl::Milliseconds(30);

// The pace as shares of a stream's rate. The rest of the link drains the queue.
constexpr double kUsualShare = 0.9;
constexpr double kLeastShare = 0.125;
constexpr double kRaise = 1.25;
constexpr double kUnpacedShare = 2;
// On a faster link, a queue of a MiB delays nobody: something else was late.
constexpr double kFastLink = 12.5e6;

// The round trip that no restraint of ours can shorten.
absl::Duration LoadedTrip(const LinkSamples& samples) {
  return std::max(samples.round_trip, std::ranges::min(samples.idle_calls));
}

double RateOf(const LinkSamples& samples) {
  return std::ranges::max(samples.ranges.rates);
}

bool HasSettled(const LinkSamples& samples) {
  return static_cast<double>(samples.ranges.on_plateau) >
         kRoundTripsToSettle * samples.ranges.plateau *
             absl::ToDoubleSeconds(LoadedTrip(samples));
}

// Two round trips let the rate double in each, until the link is full. Two more
// keep the link busy while one connection stalls.
uint64_t WindowOf(const LinkSamples& samples) {
  if (samples.ranges.bytes == 0) return kFirstWindow;
  double rate = RateOf(samples);
  if (samples.max_rate > 0) rate = std::min(rate, samples.max_rate);
  const absl::Duration two_trips = 2 * LoadedTrip(samples);
  const absl::Duration held =
      two_trips + std::min(two_trips, kVeryLate / 2) + kLate;
  const auto wanted = static_cast<uint64_t>(rate * absl::ToDoubleSeconds(held));
  // More would only wait in the receiver's memory.
  const uint64_t most =
      std::clamp(static_cast<uint64_t>(
                     kTopRate * absl::ToDoubleSeconds(samples.round_trip)),
                 kMaxRangeBytes / 2, kMaxRangeBytes * kMaxConnections);
  // On a link that breaks early each time, little is then sent twice.
  const uint64_t earned = kFirstWindow + 2 * samples.ranges.bytes;
  return std::clamp(std::min(wanted, earned), kLeastRanges * kLeastRangeBytes,
                    most);
}

// A late call starts the pace, a very late one halves it, and each call on time
// raises it until it is lifted. On a long link, a single late call is more
// likely a lost packet than a queue.
double StreamPaceOf(const LinkSamples& samples, bool is_long) {
  // A sample may consist of a few bytes and a retransmission, so a steep fall
  // counts only once the next sample confirms it.
  const double rate =
      std::max(samples.stream_rates[0], samples.stream_rates[1] / 2);
  double share = kUnpacedShare;
  bool was_late = false;
  for (const absl::Duration took : samples.calls) {
    const absl::Duration delay = took - samples.round_trip;
    if (delay >= kVeryLate) {
      share = std::max(std::min(share, kUsualShare) / 2, kLeastShare);
    } else if (delay < kLate) {
      share = std::max(kRaise * share, kUsualShare);
    } else if (was_late || !is_long) {
      share = kUsualShare;
    }
    was_late = delay >= kLate;
  }
  return share < kUnpacedShare && rate < kFastLink ? share * rate : 0;
}

// Answers come in bursts. So a span counts only the ranges that both began and
// arrived within it, and no sample exceeds the link's rate.
double RateUntil(const LinkSamples& samples, Instant now) {
  const auto& recent = samples.ranges.recent;
  double rate = 0;
  double passed = 0;
  const absl::Duration trip =
      std::min(LoadedTrip(samples), std::ranges::min(samples.ranges.times));
  for (auto it = recent.rbegin(); it != recent.rend(); ++it) {
    passed += static_cast<double>(it->second);
    const absl::Duration span = now - it->first;
    const absl::Duration sending =
        std::max({span - trip, span / 2, kShortestSample});
    rate = std::max(rate, passed / absl::ToDoubleSeconds(sending));
  }
  return rate;
}

}  // namespace

void LinkSamples::AddCall(absl::Duration took, bool idle) {
  calls.push_back(took);
  if (calls.size() > kCallsKept) calls.pop_front();
  if (idle) idle_calls = {took, idle_calls[0]};
  // If our own queue could raise the round trip, the window would follow it.
  round_trip = idle ? std::ranges::min(calls) : std::min(round_trip, took);
}

void LinkSamples::AddRange(uint64_t bytes, Instant began, Instant arrived) {
  const absl::Duration took = arrived - began;
  // A tool sends no heartbeats, and a worker may have sent only a slow one.
  if (calls.size() < 2) round_trip = std::min(round_trip, took);
  ranges.recent.emplace(began, bytes);
  if (ranges.recent.size() > kRangesKept)
    ranges.recent.erase(ranges.recent.begin());
  ranges.times.push_front(took);
  if (ranges.times.size() > kRangesKept) ranges.times.pop_back();
  double rate = RateUntil(*this, arrived);
  // A sample may be low because little was sent, or because of a lost packet or
  // other traffic. So only a series of harmful delays lowers the rate.
  if (took < 2 * LoadedTrip(*this) + kVeryLate)
    rate = std::max(rate, RateOf(*this));
  std::shift_right(ranges.rates.begin(), ranges.rates.end(), 1);
  // The delay may be another's doing, and so the rate has a floor.
  ranges.best_rate = std::max(ranges.best_rate, rate);
  ranges.rates[0] = std::max(rate, kLeastShare * ranges.best_rate);
  ranges.bytes += bytes;
  // A prompt range shows only that the link has more room.
  if (took > 2 * LoadedTrip(*this)) ranges.on_plateau += bytes;
  rate = RateOf(*this);
  if (rate > kClearChange * ranges.plateau ||
      kClearChange * rate < ranges.plateau) {
    ranges.plateau = rate;
    ranges.on_plateau = 0;
  }
}

LinkControl ControlOf(const LinkSamples& samples) {
  const bool is_long = samples.round_trip > kLongLink;
  // The first call may have paid for a handshake.
  const bool pooled =
      is_long && samples.calls.size() > (samples.ranges.bytes > 0 ? 0 : 1) &&
      samples.round_trip < kVeryLate;
  LinkControl control = {.window = WindowOf(samples),
                         .ranges = is_long ? kMaxRanges / 2 : kLeastRanges,
                         .stream_pace = StreamPaceOf(samples, pooled)};
  if (!pooled) return control;
  control.connections = kMaxConnections;
  control.ranges = kMaxRanges;
  const auto& times = samples.ranges.times;
  if (times.empty()) return control;
  const auto newest = std::min<ptrdiff_t>(std::ssize(times), kMaxConnections);
  const auto older = times.begin() + newest;
  const absl::Duration usual =
      std::accumulate(times.begin(), older, absl::ZeroDuration()) / newest;
  if (!HasSettled(samples)) {
    // Connections may still be in their handshakes.
    control.overdue = 4 * usual + kVeryLate;
    return control;
  }
  control.overdue = 2 * std::max(usual, kLate);
  const bool queue_grows = *std::min_element(times.begin(), older) >
                           std::ranges::min(times) + kGrowingQueue;
  control.pace = (queue_grows ? kDrainingGain : kProbingGain) * RateOf(samples);
  return control;
}

uint64_t RangeBytes(const LinkControl& control, uint64_t bytes,
                    size_t at_once) {
  // A large file must fill the window by itself.
  const uint64_t share =
      std::max(control.window / control.ranges,
               (std::min(bytes, control.window) + at_once - 1) / at_once);
  return std::clamp(share, kLeastRangeBytes, kMaxRangeBytes);
}

}  // namespace diloco
