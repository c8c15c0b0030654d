#include "tests/sim/first_run.h"

#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "tests/support/fault_file_system.h"
#include "tests/support/source_path.h"
#include "yaml-cpp/yaml.h"

namespace diloco::sim {

const RunConfig& FirstRun() {
  static const RunConfig config = [] {
    YAML::Node file =
        YAML::LoadFile(testing::SourcePath("deploy/examples/first-run.yaml"));
    file.remove("eval");
    for (const char* key : {"manifest", "tokenizer"}) file["data"].remove(key);
    FaultFileSystem empty;
    const auto run = ParseRunConfig(&empty, "first-run.yaml", YAML::Dump(file));
    DILOCO_CHECK(run.ok()) << run.status().message();
    return run->config;
  }();
  return config;
}

void LetIntervalChange(CoordinatorOptions& options) {
  options.settings_text = "sync.interval = auto\n";
  options.changes.changeable["sync.interval"] = false;
  options.changes.with =
      [policy = options.policy, run = options.settings](
          const SettingValues& values) -> absl::StatusOr<SettingsView> {
    ASSIGN_OR_RETURN(const RunConfig changed,
                     ChangeSettings(FirstRun(), values));
    SettingsView view = {
        0, policy, run, "sync.interval = " + values.at("sync.interval") + "\n"};
    view.policy.interval = changed.sync.interval;
    return view;
  };
}

}  // namespace diloco::sim
