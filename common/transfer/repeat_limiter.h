// Summarises a warning that many transfers repeat while a peer is away.
#ifndef COMMON_TRANSFER_REPEAT_LIMITER_H_
#define COMMON_TRANSFER_REPEAT_LIMITER_H_

#include <algorithm>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <utility>

#include "common/base/clock.h"
#include "common/base/mutex.h"

namespace diloco {

// Admits the first event of a kind, and then one after 10 s, 20 s and so on, up
// to 10 minutes. After a minute without events, the next one is a first again.
// Thread-safe.
class RepeatLimiter {
 public:
  // Returns the number of events that were held back since the last admitted
  // one, or nothing if this event is to be held back too.
  std::optional<uint64_t> Admit(const std::string& kind, Instant now) {
    MutexLock lock(&mu_);
    const auto [entry, is_new] = kinds_.try_emplace(kind);
    Series& series = entry->second;
    const absl::Duration quiet = now - std::exchange(series.last_seen, now);
    if (is_new || quiet > absl::Minutes(1)) {
      series.wait = absl::Seconds(10);
    } else if (now - series.last_admitted < series.wait) {
      ++series.held_back;
      return std::nullopt;
    } else {
      series.wait = std::min(2 * series.wait, absl::Minutes(10));
    }
    series.last_admitted = now;
    return std::exchange(series.held_back, 0);
  }

 private:
  struct Series {
    Instant last_seen, last_admitted;
    absl::Duration wait;
    uint64_t held_back = 0;
  };

  Mutex mu_;
  std::map<std::string, Series> kinds_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // COMMON_TRANSFER_REPEAT_LIMITER_H_
