#include "coordinator/config/sync_values.h"

#include <string>
#include <utility>

#include "absl/strings/strip.h"
#include "coordinator/core/auto_interval.h"

namespace diloco {

Value IntervalValue(RunConfig::Sync* sync) {
  Value value = Count(&sync->interval, 1U, 1000000U);
  value.expected += ", or auto";
  value.read = [sync, read = std::move(value.read)](Node node) -> std::string {
    absl::string_view text = node.text;
    sync->interval_auto = absl::ConsumePrefix(&text, "auto");
    sync->interval_is_start = node.text == "auto";
    if (sync->interval_is_start) return "";
    if (sync->interval_auto && absl::ConsumePrefix(&text, "(") &&
        absl::ConsumeSuffix(&text, ")"))
      node.text = std::string(text);
    return read(node);
  };
  value.print = [sync, print = std::move(value.print)]() -> std::string {
    if (!sync->interval_auto) return print();
    return sync->interval_is_start ? "auto" : AutoIntervalText(sync->interval);
  };
  return value;
}

Value OverlapValue(RunConfig::Sync* sync) {
  Value value = OrWord(
      OrPercent(Count(&sync->overlap, 0U, 1000000U), &sync->overlap_share,
                [] {}),
      "auto", [sync] { return sync->overlap_auto; },
      [sync] { sync->overlap_auto = true; });
  value.read = [sync, read = std::move(value.read)](const Node& node) {
    sync->overlap_auto = false;
    sync->overlap_share = 0;
    return read(node);
  };
  return value;
}

}  // namespace diloco
