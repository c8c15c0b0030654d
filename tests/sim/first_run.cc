#include "tests/sim/first_run.h"

#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/cli/config_init.h"
#include "tests/support/source_path.h"

namespace diloco::sim {

const RunConfig& FirstRun() {
  static const RunConfig config = [] {
    const std::string text =
        testing::SourcePath("tests/golden/runs/54112c7/data/genesis.txt");
    Invocation init;
    init.positional = {"init", JoinPath(DirName(text), "run.yaml")};
    init.flags = {{"text", text}, {"tokens", "20M"}};
    const absl::StatusOr<LoadedRun> run = DraftFirstRun(init);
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
