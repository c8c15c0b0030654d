// The section `export` of run.yaml.
#include <string>
#include <utility>
#include <vector>

#include "coordinator/config/config_fields.h"

namespace diloco {

void AddExportFields(FieldTable& table, RunConfig::Exports* exports,
                     const std::string& base) {
  const Change local = Change::kLocal;
  table.Add({.path = "export.every",
             .value = OrWord(
                 OrRounds(Count(&exports->every, 1, 1'000'000'000),
                          &exports->in_rounds),
                 "never", [exports] { return exports->every == 0; },
                 [exports] { exports->every = 0; }),
             .doc =
                 "Versions between automatic exports, or rounds with "
                 "`sync.transfer: fast`. A round counts as one version "
                 "of each fragment. If set, the final version is exported too.",
             .change = local});
  table.Add({.path = "export.keep",
             .value = Count(&exports->keep, 1u, 100000u),
             .doc = "Number of automatic exports to keep.",
             .change = local});
  table.Add({.path = "export.dir",
             .value = Path(&exports->dir, base),
             .doc = "Directory for automatic exports, named RUN-vVERSION. The "
                    "link `latest` points to the newest.",
             .change = local});
  std::vector<std::pair<std::string, WeightType>> types;
  for (const WeightType type : kWeightTypes) {
    types.push_back({WeightTypeName(type), type});
  }
  table.Add({.path = "export.dtype",
             .value = Choice<WeightType>(&exports->type, types),
             .doc = "Data type of the exported weights.",
             .change = local});
  table.Add(
      {.path = "export.on_export",
       .value = OrNone(Text(&exports->command, "a command"), &exports->command),
       .doc = "Command to run on each export, in the run file's directory, "
              "with the export's path as its last argument. It delays the next "
              "export but never training.",
       .change = local});
  table.Add({.path = "export.time_limit",
             .value = Duration(&exports->time_limit, absl::Seconds(1),
                               absl::Hours(24 * 30)),
             .doc = "Time after which the `on_export` command is terminated.",
             .change = local});
}

}  // namespace diloco
