// Asks the hub which commit a revision names, and which files it has.
#ifndef COMMON_HUB_HUB_LISTING_H_
#define COMMON_HUB_HUB_LISTING_H_

#include <map>
#include <set>
#include <string>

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

// Each field is 0 if the hub does not say.
struct HubFileInfo {
  uint64_t bytes = 0;
  uint64_t hash = 0;  // The result of ShortHubHash.
};
using HubFileInfos = std::map<std::string, HubFileInfo>;

// Returns the first 63 bits of a file's hash, and then a bit that is set for a
// Git object id. Returns 0 for anything but such an id or a SHA-256.
uint64_t ShortHubHash(const std::string& hex);

// Returns whether a relative path cannot lead out of its directory.
bool StaysInside(const std::string& path);

// Returns the paths of all files below `directory`, which is empty for the
// root. Unlike HubListing::files, this is complete for a repository of any
// size.
absl::StatusOr<HubFileInfos> ListTree(const HubName& pinned,
                                      const std::string& directory);

// The functions above read the hub's replies with the two parsers below, which
// send no request. The parsers return UNAVAILABLE for a reply of any other
// form.
absl::StatusOr<HubListing> ParseRevisionReply(const std::string& body);

struct HubTreePage {
  HubFileInfos files;
  std::string next_query;  // Empty on the last page.
};

// `links` is the reply's Link header.
absl::StatusOr<HubTreePage> ParseTreeReply(const std::string& body,
                                           const std::string& links);

}  // namespace diloco

#endif  // COMMON_HUB_HUB_LISTING_H_
