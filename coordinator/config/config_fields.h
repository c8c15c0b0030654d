// The keys of run.yaml as one table, bound to a RunConfig. Used by config.cc
// and by the test of the example file.
#ifndef COORDINATOR_CONFIG_CONFIG_FIELDS_H_
#define COORDINATOR_CONFIG_CONFIG_FIELDS_H_

#include <string>
#include <vector>

#include "common/config/field_table.h"
#include "coordinator/config/config.h"

namespace diloco {

// Several sections have keys with these bounds.
inline constexpr RealBounds kRateBounds = {0, 10, true};
inline constexpr RealBounds kShareBounds = {0, 1, false};
inline constexpr RealBounds kDecayBounds = {0, 0.999999, false};

// Values of the file that RunConfig holds in another form.
struct RunFileExtras {
  std::vector<std::string> tokenizer;  // Files or directories, as given.
  std::string manifest;
  std::string eval_shard;
  int only = 0;  // Keys with one legal value in this build.
};

// Both arguments outlive the table. `base` is the file's directory.
FieldTable RunFileTable(RunConfig* config, RunFileExtras* extras,
                        const std::string& base);

// Parts of it.
void AddModelFields(FieldTable& table, RunConfig* config,
                    const std::string& base);
void AddDataFields(FieldTable& table, RunConfig* config, RunFileExtras* extras,
                   const std::string& base);
void AddTrainFields(FieldTable& table, RunConfig* config);
void AddExportFields(FieldTable& table, RunConfig::Exports* exports,
                     const std::string& base);

}  // namespace diloco

#endif  // COORDINATOR_CONFIG_CONFIG_FIELDS_H_
