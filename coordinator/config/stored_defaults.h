// Lets a started run keep its defaults, whatever those of a later release are.
// The first start writes each key that the run file leaves open into
// inputs/defaults.yaml, and from then on that file stands in for today's
// defaults. A run of release 0.9.0 or earlier gets the file from its settings.
//
// Loading a run file calls ReadStoredDefaults, ApplyStoredDefaults once the
// file's own keys are read, and RecordDefaults once every key has its value.
// The owner of the state directory then calls SaveDefaults.
#ifndef COORDINATOR_CONFIG_STORED_DEFAULTS_H_
#define COORDINATOR_CONFIG_STORED_DEFAULTS_H_

#include <string>

#include "absl/status/statusor.h"
#include "coordinator/config/section_checks.h"

namespace diloco {

// Says what a run file is to the run in a state directory.
enum class Relation { kSameRun, kContinuingFork, kFreshFork };

// Names the run whose defaults a run file takes.
struct StoredDefaultsOf {
  std::string state_dir;  // Empty for the file's own state.dir.
  Relation relation = Relation::kSameRun;
  // A replay is a new run, but numbers its parts as the run in this directory.
  std::string replayed_dir = {};
};

// Works like the LoadRunConfig of config.h, but takes the stored defaults and
// the copies of missing inputs from `source`.
absl::StatusOr<LoadedRun> LoadRunConfig(FileSystem* fs, const std::string& path,
                                        const StoredDefaultsOf& source);

// Returns false for a key whose default no run stores, such as `state.dir`.
bool HasStoredDefault(const std::string& key);

// Returns whether `state_dir` holds a run. A first start that has failed leaves
// files, but no run.
bool HasStarted(FileSystem* fs, const std::string& state_dir);

// Returns the settings that the run in `state_dir` began with. They are empty
// if there is no run, or if they are unreadable.
SettingValues SettingsAtStart(FileSystem* fs, const std::string& state_dir);

// Returns the values that a run has for keys which it has not recorded, because
// it began before the key was recorded or before the key existed.
SettingValues UnrecordedValues();

// Returns the defaults of the run in `source`. They are empty if there is no
// run, or another than run.name. DATA_LOSS: their file is damaged.
absl::StatusOr<SettingValues> ReadStoredDefaults(
    const RunFile& file, const StoredDefaultsOf& source);

// Gives the keys that the run file leaves open the values in
// RunConfig::defaults. A fork's file may change a key that others follow from,
// such as the preset. Those others then get the defaults of a new run.
void ApplyStoredDefaults(const RunFile& file, const StoredDefaultsOf& source);

// Adds the values of the keys that are still open to RunConfig::defaults.
void RecordDefaults(const RunFile& file);

// Writes RunConfig::defaults into the run's state directory.
absl::Status SaveDefaults(FileSystem* fs, const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_STORED_DEFAULTS_H_
