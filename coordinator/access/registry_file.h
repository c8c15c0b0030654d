// Reads and writes registry.json in format 1. The file holds hashes, never a
// secret.
#ifndef COORDINATOR_ACCESS_REGISTRY_FILE_H_
#define COORDINATOR_ACCESS_REGISTRY_FILE_H_

#include <string>

#include "coordinator/access/registry.h"

namespace diloco {

absl::StatusOr<Registry> ReadRegistry(const std::string& path);
absl::Status WriteRegistry(const std::string& path, const Registry& registry);

}  // namespace diloco

#endif  // COORDINATOR_ACCESS_REGISTRY_FILE_H_
