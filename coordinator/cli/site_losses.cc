#include "coordinator/cli/site_losses.h"

#include <algorithm>

#include "absl/strings/str_format.h"
#include "common/base/utf8.h"
#include "common/wire/control_fields.h"

namespace diloco {

std::string SiteLossTable(const std::map<std::string, SiteLosses>& sites) {
  if (sites.empty()) return "";
  int width = 14;
  for (const auto& [name, losses] : sites)
    width = std::max(width, static_cast<int>(name.size()));
  const auto cell = [](double loss, uint64_t version) {
    return absl::StrFormat("%.4f (%d)", loss, version);
  };
  std::string text = absl::StrFormat(
      "  validation loss on each site's own data (at version)\n"
      "  %-*s %-16s %-16s NEWEST\n",
      width, "SITE", "FIRST", "BEST");
  for (const auto& [name, losses] : sites) {
    absl::StrAppendFormat(&text, "  %-*s %-16s %-16s %s\n", width,
                          Printable(name),
                          cell(losses.first, losses.first_version),
                          cell(losses.best, losses.best_version),
                          cell(losses.newest, losses.newest_version));
  }
  return text;
}

std::string SiteLossTable(const v1::StatusResponse& status) {
  std::map<std::string, SiteLosses> sites;
  for (const v1::WorkerStatus& worker : status.workers()) {
    if (worker.has_validation())
      FromWire(worker.validation(), &sites[worker.name()]).IgnoreError();
  }
  return SiteLossTable(sites);
}

}  // namespace diloco
