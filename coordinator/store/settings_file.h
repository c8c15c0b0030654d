// Reads a run's settings in the form of settings.txt and run_file.txt, which is
// a line "key = value" for each. SettingsText (coordinator/config) writes it.
#ifndef COORDINATOR_STORE_SETTINGS_FILE_H_
#define COORDINATOR_STORE_SETTINGS_FILE_H_

#include <string>

#include "absl/strings/string_view.h"
#include "common/io/file_system.h"
#include "coordinator/core/run_stage.h"

namespace diloco {

// Returns the values for which the text has no line. Digests cover the text, so
// these never change.
SettingValues OmittedSettings();

// Returns the settings in `text`, including those that it omits.
SettingValues ParseSettings(absl::string_view text);

// Returns the run file's settings at the last start of the run in `state_dir`.
std::string SeenRunFile(FileSystem* fs, const std::string& state_dir);

}  // namespace diloco

#endif  // COORDINATOR_STORE_SETTINGS_FILE_H_
