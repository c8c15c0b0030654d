// Chooses the values of the keys that a run file leaves open. Every run file
// passes through here, whether `dilococtl config init`, a Python program or a
// person wrote it. docs/configuration.md states the rules.
//
// A key's value comes from the first of these that has it:
//
//   1. The run file.
//   2. The defaults that the run has stored (stored_defaults.h).
//   3. The rules of ChooseDefaults, and of ResolveTransfer (section_checks.h).
//   4. The preset (presets.h).
//   5. DefaultTable, and then the member initialisers of RunConfig.
#ifndef COORDINATOR_CONFIG_DEFAULTS_H_
#define COORDINATOR_CONFIG_DEFAULTS_H_

#include "absl/status/statusor.h"
#include "coordinator/config/run_sizes.h"
#include "coordinator/config/section_checks.h"

namespace diloco {

// The defaults of these keys depend on the sites of the run.
inline constexpr const char* kSiteKeys[] = {
    "join.wait_for", "sync.min_updates", "sync.steps",        "sync.flatten",
    "outer.lr",      "outer.momentum",   "train.optimizer.lr"};

// Returns whether the run file leaves `key`, one of kSiteKeys, to the defaults.
bool FollowsSites(const RunConfig& config, const std::string& key);

// Returns the rates and the momentum that the run would have begun with for
// `workers` workers. It leaves out the keys that the run file names.
SettingValues RatesForWorkers(RunConfig config, uint32_t workers);

// Returns defaults that follow from no other key, written as in a run file.
SettingValues DefaultTable();

// Gives the fields of `table` the values of DefaultTable.
void ApplyDefaultTable(const FieldTable& table);

// Describes the run's model and workers for SizeRun. The length, the sequence
// and the batch are those of `config`.
absl::StatusOr<SizingInput> SizingInputOf(const RunConfig& config);

// Chooses the open keys that follow from the model, the data, the length, the
// batch and the number of workers. It also resolves `sync.interval: auto`.
void ChooseDefaults(const RunFile& file);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_DEFAULTS_H_
