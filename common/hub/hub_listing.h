// Asks the hub which commit a revision names, and which files it has.
#ifndef COMMON_HUB_HUB_LISTING_H_
#define COMMON_HUB_HUB_LISTING_H_

#include <set>
#include <string>
#include <vector>

#include "absl/status/statusor.h"
#include "common/hub/hub_name.h"
#include "common/hub/hub_request.h"

namespace diloco {

struct HubListing {
  std::string commit;
  std::set<std::string> files;
};

absl::StatusOr<HubListing> ListRevision(const HubName& name,
                                        HubPatience patience);

// Returns the paths of all files below `directory`, which is empty for the
// root. Unlike HubListing::files, this is complete for a repository of any
// size.
absl::StatusOr<std::vector<std::string>> ListTree(const HubName& pinned,
                                                  const std::string& directory);

}  // namespace diloco

#endif  // COMMON_HUB_HUB_LISTING_H_
