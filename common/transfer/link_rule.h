// The rule that governs one direction of a link: a pure function from samples
// to a window, a pace and a number of connections.
//
// A *range* is a run of a file's bytes that one call moves, and whose arrival
// the call's answer confirms. The *window* limits the bytes of unconfirmed
// ranges, and with them the queue in which a heartbeat waits. The *pace* spaces
// the ranges of a pool, whose connections would otherwise take a whole window
// at once and deliver its first range as late as its last. A *stream* to or
// from a store confirms nothing until it ends, so it has only a pace.
#ifndef COMMON_TRANSFER_LINK_RULE_H_
#define COMMON_TRANSFER_LINK_RULE_H_

#include <array>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>

#include "absl/time/time.h"
#include "common/base/clock.h"

namespace diloco {

inline constexpr int kMaxConnections = 8;
// About what an untuned kernel keeps in flight on one connection.
inline constexpr uint64_t kMaxRangeBytes = 3 << 20;
// Under way in one direction, and of one file.
inline constexpr size_t kMaxRanges = 64;
inline constexpr int kMaxRangesOfFile = 24;

// Rates are in bytes per second.
struct LinkSamples {
  // Adds a small call. `idle` says that no range was under way meanwhile, in
  // either direction.
  void AddCall(absl::Duration took, bool idle);
  void AddRange(uint64_t bytes, Instant began, Instant arrived);

  double max_rate = 0;               // bulk.max_rate; 0 is no limit.
  std::deque<absl::Duration> calls;  // The recent ones, oldest first.
  absl::Duration round_trip = absl::InfiniteDuration();  // Without queues.
  // The last two calls on an idle link, which include the queues of others.
  std::array<absl::Duration, 2> idle_calls;
  std::array<double, 2> stream_rates = {};  // Newest first.
  // The ranges since the last failure, which may have meant a worse link.
  struct Ranges {
    uint64_t bytes = 0;
    std::multimap<Instant, uint64_t> recent;  // Sizes, by their start.
    std::array<double, 8> rates = {};         // Newest first.
    std::deque<absl::Duration> times;         // Newest first.
    double best_rate = 0;
    // The rate after its last clear change, and the delayed bytes since then.
    double plateau = 0;
    uint64_t on_plateau = 0;
  } ranges;
};

// A pace of 0 is no limit.
struct LinkControl {
  uint64_t window = 0;
  size_t ranges = 0;  // The number that a window is cut into.
  size_t connections = 1;
  double pace = 0;
  double stream_pace = 0;
  // A range that takes longer is repeated on another connection.
  absl::Duration overdue = absl::InfiniteDuration();
};

LinkControl ControlOf(const LinkSamples& samples);

// Returns the size of the ranges for a file of `bytes`, of which at most
// `at_once` may be under way.
uint64_t RangeBytes(const LinkControl& control, uint64_t bytes, size_t at_once);

}  // namespace diloco

#endif  // COMMON_TRANSFER_LINK_RULE_H_
