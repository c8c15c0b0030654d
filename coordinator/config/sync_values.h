// Reads and prints the keys of `sync` that are a number of steps or `auto`.
#ifndef COORDINATOR_CONFIG_SYNC_VALUES_H_
#define COORDINATOR_CONFIG_SYNC_VALUES_H_

#include "common/config/values.h"
#include "coordinator/config/config.h"

namespace diloco {

Value IntervalValue(RunConfig::Sync* sync);
Value OverlapValue(RunConfig::Sync* sync);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_SYNC_VALUES_H_
