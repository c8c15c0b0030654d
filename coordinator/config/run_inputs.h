// Copies the files that a run file names into the state directory. With the
// copies, a run restarts and exports after the originals are gone. The starting
// weights need no copy: they are version 0.
#ifndef COORDINATOR_CONFIG_RUN_INPUTS_H_
#define COORDINATOR_CONFIG_RUN_INPUTS_H_

#include <string>
#include <vector>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "common/config/document.h"
#include "common/io/file_system.h"
#include "common/model/trained_as.h"
#include "coordinator/config/config.h"

namespace diloco {

struct RunFileExtras;

std::string RunInputsDir(const std::string& state_dir);
std::string SavedTextDir(const std::string& state_dir);
std::string SavedEvalTextDir(const std::string& state_dir);

// Returns the tokenizer and generation files that every export includes.
std::vector<std::string> ExportFilesOf(FileSystem* fs, const RunConfig& config);

// Returns an attachment of a Python model's initial file, or "" if it has none
// of that name.
std::string SavedAttachment(FileSystem* fs, const std::string& state_dir,
                            const std::string& name);

// Brings the copies up to date. Only the owner of the state directory may call
// it.
absl::Status SaveRunInputs(FileSystem* fs, const RunConfig& config);

// SavedEvalSet and SavedManifest return the paths of the run's copies of a
// validation set and of data.manifest.
std::string SavedEvalSet(const std::string& state_dir, const std::string& name,
                         const std::string& path);
absl::StatusOr<std::string> SavedManifest(FileSystem* fs,
                                          const std::string& state_dir);

// Returns the path of the run's copy of `path` if the two are identical, or
// else `path`.
std::string PreferSavedInput(FileSystem* fs, const std::string& state_dir,
                             const std::string& path);

// Replaces hub names in model.from and data.tokenizer with their directories,
// which may still lack the weights. A failure is added to `errors`, and the
// result then lists all errors. If a hub timeout or an interruption is the only
// error, the result keeps its code (see common/hub/hub.h).
absl::Status ResolveHubNames(FileSystem* fs, const Node& root,
                             const std::string& state_dir, RunConfig* config,
                             RunFileExtras* extras, ConfigErrors* errors);

// Replaces the paths of missing inputs with those of their copies. Returns a
// warning for each.
std::vector<std::string> UseSavedInputs(FileSystem* fs,
                                        const std::string& state_dir,
                                        RunConfig* config,
                                        RunFileExtras* extras);

// A fork with shorter sequences than its trunk records the trunk's context in
// this file. InheritedContext returns that number, or 0 without the file.
inline constexpr char kInheritedContext[] = "inputs/context";
int64_t InheritedContext(FileSystem* fs, const std::string& state_dir);

// Creates kTextDefaultsMark in the directory of a new run.
absl::Status MarkTextDefaults(FileSystem* fs, const std::string& state_dir);

// Creates kSiteValidationName for a new run, unless the run never evaluates.
absl::Status MarkSiteValidation(FileSystem* fs, const RunConfig& config);

// Returns what the run's exports must say of its context and its documents.
TrainedAs TrainedAsOf(FileSystem* fs, const RunConfig& config);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_RUN_INPUTS_H_
