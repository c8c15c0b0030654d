// A site evaluates the global model on its own data, and reports the result
// without having been given a slice.
#ifndef COMMON_PROTOCOL_OWN_EVALUATION_H_
#define COMMON_PROTOCOL_OWN_EVALUATION_H_

#include <cstdint>
#include <limits>

namespace diloco {

// These slice numbers mark such a report. A Python worker's report also counts
// towards the run's validation loss, and one on private text does not.
inline constexpr uint32_t kOwnSlice = std::numeric_limits<uint32_t>::max();
inline constexpr uint32_t kPrivateTextSlice = kOwnSlice - 1;

// Summarises one site's reports, in nats per token.
struct SiteLosses {
  double first = 0;
  uint64_t first_version = 0;
  double best = 0;
  uint64_t best_version = 0;
  double newest = 0;
  uint64_t newest_version = 0;

  friend bool operator==(const SiteLosses&, const SiteLosses&) = default;
};

}  // namespace diloco

#endif  // COMMON_PROTOCOL_OWN_EVALUATION_H_
