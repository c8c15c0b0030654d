// Shows the global model's losses on each site's own validation data.
#ifndef COORDINATOR_CLI_SITE_LOSSES_H_
#define COORDINATOR_CLI_SITE_LOSSES_H_

#include <map>
#include <string>

#include "common/protocol/own_evaluation.h"
#include "diloco/v1/admin.pb.h"

namespace diloco {

// Both return "" if no site has such losses.
std::string SiteLossTable(const std::map<std::string, SiteLosses>& sites);
std::string SiteLossTable(const v1::StatusResponse& status);

}  // namespace diloco

#endif  // COORDINATOR_CLI_SITE_LOSSES_H_
