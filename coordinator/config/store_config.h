// Defines and checks the section `store` of the run file.
#ifndef COORDINATOR_CONFIG_STORE_CONFIG_H_
#define COORDINATOR_CONFIG_STORE_CONFIG_H_

#include <string>

#include "absl/status/statusor.h"
#include "common/bucket/store_location.h"
#include "common/io/file_system.h"
#include "coordinator/config/section_checks.h"

namespace diloco {

void AddStoreFields(FieldTable& table, StoreLocation* store,
                    const std::string& base);
// Reports an error for settings that a run in a store cannot use, and a warning
// for those that it ignores.
void CheckStore(const RunFile& file);

// Holds the settings that a process needs to fetch the rest of a run from its
// store. The whole run file can be checked only after that, because it may name
// files that only the store has.
struct StoreSection {
  StoreLocation store;
  std::string run, state_dir;
  std::string control;  // Where aggregators reach the coordinator.
};
// Reads those settings from the run file at `path`. Like LoadRunConfig, it
// returns INVALID_ARGUMENT for an invalid value, but it does not check how keys
// combine.
absl::StatusOr<StoreSection> ReadStoreSection(FileSystem* fs,
                                              const std::string& path);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_STORE_CONFIG_H_
