// Declares the checks of a run file that involve several keys, section by
// section. They also fill in the values that the file leaves unset.
#ifndef COORDINATOR_CONFIG_SECTION_CHECKS_H_
#define COORDINATOR_CONFIG_SECTION_CHECKS_H_

#include "absl/strings/string_view.h"
#include "common/config/field_table.h"
#include "coordinator/config/config.h"
#include "coordinator/config/config_fields.h"

namespace diloco {

// Refers to the file that is being checked, and collects its errors.
struct RunFile {
  FileSystem* fs;
  RunConfig& config;
  RunFileExtras& extras;
  FieldTable& table;
  ConfigErrors& errors;

  // Returns whether `key` takes today's default, because neither the file nor
  // the run's stored defaults have it.
  bool IsOpen(const std::string& key) const {
    return !table.IsSet(key) && !config.defaults.contains(key);
  }
  void Error(absl::string_view key, absl::string_view message) const {
    errors.Add(table.Where(key), key, message);
  }
  void Warn(absl::string_view key, absl::string_view message) const {
    table.Warn(errors, key, message);
  }
};

// Converts the lengths that are given in steps into tokens.
void ResolveSteps(const RunFile& file);
// check_train.cc defines the next group of functions.
void CheckTrain(const RunFile& file);
void CheckEval(const RunFile& file);
void CheckEvalTokens(const RunFile& file);
void CheckExports(const RunFile& file);
void CheckNotify(const RunFile& file);

// Makes the recipes of data.text and eval.text, once the tokenizer is known.
// Returns an error only if the hub is unavailable or a stop signal has come.
absl::Status CheckText(const RunFile& file, const std::string& state_dir);

// check_sync.cc defines the next group of functions.
void ResolveTransfer(const RunFile& file);
void CheckSync(const RunFile& file);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_SECTION_CHECKS_H_
