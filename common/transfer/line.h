// What a process has learnt of the way to its peer in one direction, and what
// follows from it: over how many connections a transfer is spread, and how fast
// it may go so that control on the same way is not late. Lives as long as the
// process; transfers feed it.
//
//   Line up(clock, &limiter);
//   up.NoteRoundTrip(took);                  // A small call was answered.
//   up.Start();                              // A stream begins.
//   up.Pace(bytes, pause); ...; up.Passed(bytes, waited);
//   while (streams < up.connections()) ...
#ifndef COMMON_TRANSFER_LINE_H_
#define COMMON_TRANSFER_LINE_H_

#include <array>
#include <cstdint>
#include <optional>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/time/time.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/transfer/rate_limiter.h"

namespace diloco {

inline constexpr int kMaxConnections = 8;

// Thread-safe.
class Line {
 public:
  // `limit`, which is not owned and may be null, holds in addition.
  Line(Clock* clock, RateLimiter* limit);

  // Of a small call. The smallest of the last 16 is the way's; one that took
  // much longer stood in a queue that bulk had filled: from then on bulk has 90
  // % of what was measured, and more after each call that is on time. Each call
  // that is a second late halves the pace, to drain the queue. Lines of 100
  // Mbit/s and more are not paced. In a pool, one slightly late call counts as
  // a lost packet, and two in a row as a queue.
  void NoteRoundTrip(absl::Duration took);

  // A stream begins: nothing is on its way. A `pipelined` one may be too short
  // to measure, and continues the measurement of one that has just ended.
  void Start(bool pipelined = false);
  // `bytes` passed, after the transfer had waited so long: for room when
  // sending, for data when receiving. What passes between two waits is what the
  // line carries, unless the sender was told to pause in between.
  void Passed(uint64_t bytes, absl::Duration waited);
  // Calls `pause` until `bytes` more may pass, and returns its first error. The
  // wait ends early if the pace is lifted, but never before the limit allows.
  absl::Status Pace(uint64_t bytes,
                    absl::FunctionRef<absl::Status(absl::Duration)> pause);
  // The pause after a download's last `bytes`. No call can queue behind them
  // any more, so only the configured limit applies.
  absl::Duration TakeLast(uint64_t bytes);
  // What should be sent at a time: while bulk is paced, no more than a call can
  // wait behind.
  uint64_t MaxPiece() const;

  // Returns how many bytes a transfer in the other direction may have on their
  // way, or nothing if this direction is idle or fast. More would form a queue,
  // in which the acknowledgements of this direction would wait.
  std::optional<uint64_t> OppositeWindow() const;
  // Returns how many bytes a download may request ahead on a narrow line, where
  // one full chunk would fill the queue for seconds. Nothing on other lines.
  std::optional<uint64_t> NarrowWindow() const;

  // Returns the size of the pool. On a long link, packet loss or its window
  // limits each connection, so the pool has kMaxConnections. It has one on a
  // short link, and while a deep queue delays calls.
  int connections() const;
  // Returns the pool's connections in turn, so that short transfers use all.
  size_t NextConnection();
  // Returns whether a pipelined part of `bytes` may be sent now. The buffers of
  // a pool would take all parts at once, and the first would arrive as late as
  // the last. EndPart follows once an admitted part has arrived or failed.
  bool AdmitPart(uint64_t bytes);
  void EndPart(uint64_t bytes);
  // How many a transfer has or had last.
  void SetUsed(size_t connections);
  size_t used() const;
  // When last measured; 0: never.
  double bytes_per_second() const;
  // 0: at any rate.
  double pace() const;

 private:
  // What `bytes` cost at the current pace.
  uint64_t Charge(uint64_t bytes) const;
  // The rate that the pace follows. A sample may consist of a few bytes and a
  // retransmission, so a steep fall counts only if the next sample confirms it.
  double Capacity() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  void Measure(Instant now) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  void SetPace(double pace) ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);
  absl::Duration RoundTrip() const ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_);

  Clock* const clock_;
  RateLimiter* const limit_;
  RateLimiter bucket_;
  mutable Mutex mu_;
  std::array<absl::Duration, 16> round_trips_ ABSL_GUARDED_BY(mu_);
  size_t next_round_trip_ ABSL_GUARDED_BY(mu_) = 0;
  std::optional<Instant> full_at_ ABSL_GUARDED_BY(mu_);  // The first wait.
  uint64_t since_full_ ABSL_GUARDED_BY(mu_) = 0;         // Bytes after it.
  Instant passed_at_ ABSL_GUARDED_BY(mu_) = Instant();
  double rate_ ABSL_GUARDED_BY(mu_) = 0;
  double previous_rate_ ABSL_GUARDED_BY(mu_) = 0;
  bool last_call_late_ ABSL_GUARDED_BY(mu_) = false;
  double pace_ ABSL_GUARDED_BY(mu_) = 0;
  uint64_t in_flight_ ABSL_GUARDED_BY(mu_) = 0;  // Bytes of admitted parts.
  size_t next_connection_ ABSL_GUARDED_BY(mu_) = 0;
  size_t used_ ABSL_GUARDED_BY(mu_) = 0;
};

}  // namespace diloco

#endif  // COMMON_TRANSFER_LINE_H_
