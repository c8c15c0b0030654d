// Warns of sync settings that are valid but waste work or behave unexpectedly.
// The checks of a run file call these functions, which are pure.
#ifndef COORDINATOR_CONFIG_SYNC_ADVICE_H_
#define COORDINATOR_CONFIG_SYNC_ADVICE_H_

#include <string>
#include <vector>

#include "coordinator/config/config.h"

namespace diloco {

struct SyncAdvice {
  const char* key;  // The key of the run file that the advice is about.
  std::string text;
};
std::vector<SyncAdvice> AdviceOn(const RunConfig::Sync& sync, uint32_t workers,
                                 const char* workers_key);

// Returns a warning if the settings may make training diverge. A sparse codec
// delays most values by many rounds, and outer momentum on top of that delay is
// unstable. So is the sparse preset's large outer rate when updates are dense,
// or when each value is averaged only over the workers that sent it.
std::optional<SyncAdvice> SparseInstability(const RunConfig& config);

// Returns the run length, in outer steps, from which momentum 0.9 is
// recommended over 0.5. tests/experiments/defaults.md has the figures.
uint64_t StepsForHighMomentum(uint32_t workers);

// The sparse preset's outer learning rate takes the place of momentum 0.9. This
// rate takes the place of momentum 0.5, for runs that are shorter than
// StepsForHighMomentum.
inline constexpr double kShortSparseRate = 3;

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_SYNC_ADVICE_H_
