#include "coordinator/cli/lineage_text.h"

#include <cstdio>

#include "common/base/ids.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/schedule_text.h"

namespace diloco {

void PrintLineage(const Invocation& invocation, const std::string& state_dir,
                  const LineageStarted& fact, const ScheduleChange* change) {
  const uint64_t version = fact.version();
  // The last fragment stands for all, as in `history` and in a worker's log.
  const LineageStarted::Fragment& begin = fact.fragments.back();
  if (invocation.json) {
    nlohmann::ordered_json json;
    json["state"] = state_dir;
    json["lineage"] = ToHex(fact.lineage);
    json["version"] = version;
    json["round"] = fact.round;
    json["digest"] = begin.digest.ToHex();
    json["folded_tokens"] = fact.folded_tokens;
    json["reason"] = fact.reason;
    if (change != nullptr) AddSchedule(*change, json);
    std::printf("%s\n", JsonLine(json).c_str());
    return;
  }
  std::printf("%s: version %lu, digest %s, %s tokens trained; lineage %s, %s\n",
              state_dir.c_str(), static_cast<unsigned long>(version),
              begin.digest.Short().c_str(),
              FormatCount(fact.folded_tokens).c_str(),
              ToHex(fact.lineage).c_str(), fact.reason.c_str());
}

}  // namespace diloco
