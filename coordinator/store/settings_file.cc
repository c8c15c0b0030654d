#include "coordinator/store/settings_file.h"

#include <utility>

#include "absl/strings/str_split.h"
#include "common/io/path.h"
#include "coordinator/store/state_dir.h"

namespace diloco {

SettingValues OmittedSettings() {
  return {{"model.trainer", "auto"},
          {"data.plain_text", "paragraphs"},
          {"sync.transfer", "plain"},
          {"sync.stagger", "true"},
          {"sync.flatten", "false"},
          {"sync.min_interval", "auto"},
          {"outer.schedule.fade_momentum", "false"},
          {"guard.health", "warn"}};
}

SettingValues ParseSettings(absl::string_view text) {
  SettingValues values;
  for (const absl::string_view line :
       absl::StrSplit(text, '\n', absl::SkipEmpty())) {
    const std::pair<std::string, std::string> entry =
        absl::StrSplit(line, absl::MaxSplits(" = ", 1));
    values.insert(entry);
  }
  // Every release writes this line, so a text without it is not whole.
  if (values.contains("guard.action")) values.merge(OmittedSettings());
  return values;
}

std::string SeenRunFile(FileSystem* fs, const std::string& state_dir) {
  // This file is absent while the run file is that of the creation.
  auto seen = ReadFile(fs, JoinPath(state_dir, kRunFileSettings));
  if (!seen.ok()) seen = ReadFile(fs, JoinPath(state_dir, kSettingsFile));
  return seen.value_or("");
}

}  // namespace diloco
