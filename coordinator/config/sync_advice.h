// Ways to synchronise that are allowed, and waste work or do something else
// than one may expect. Pure; used when a run file is checked.
#ifndef COORDINATOR_CONFIG_SYNC_ADVICE_H_
#define COORDINATOR_CONFIG_SYNC_ADVICE_H_

#include <string>
#include <vector>

#include "coordinator/config/config.h"

namespace diloco {

struct SyncAdvice {
  const char* key;  // Of the run file.
  std::string text;
};
std::vector<SyncAdvice> AdviceOn(const RunConfig::Sync& sync,
                                 uint32_t wait_for);

// A sparse codec delays most values by many rounds, and outer momentum on top
// of that delay is unstable. So is the sparse preset's large outer rate when
// updates are dense, or are divided by their senders alone.
std::optional<SyncAdvice> SparseInstability(const RunConfig& config);

// The length of run, in outer steps, from which momentum 0.9 is recommended
// over 0.5. docs/results.md has the measurements.
uint64_t StepsForHighMomentum(uint32_t workers);

// The sparse preset's outer rate stands in for momentum 0.9. This one stands in
// for 0.5, in the same short runs.
inline constexpr double kShortSparseRate = 3;

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_SYNC_ADVICE_H_
