// Takes the place of coordinator/config/default_table.cc in
// diloco-scrambled-coordinator, which stands for a later release in which every
// default has changed. The stored runs must not notice.
#include <string>
#include <vector>

#include "absl/strings/str_split.h"
#include "common/base/logging.h"
#include "coordinator/config/defaults.h"
#include "coordinator/config/stored_defaults.h"

namespace diloco {
namespace {

// Returns a valid value that differs from the field's own.
std::string OtherValue(const FieldTable& table, const Field& field) {
  std::vector<std::string> candidates = {
      "3",   "0.0375",     "true",        "false",  "77s",     "7MB",
      "[a]", "[0.5, 0.5]", "127.0.0.1:1", "{a: 1}", "3 rounds"};
  for (const absl::string_view word :
       absl::StrSplit(field.value.expected, absl::ByAnyChar(" ,")))
    candidates.emplace_back(word);
  std::string own = field.value.print();
  for (const std::string& value : candidates) {
    if (table.AssignDefault(field.path, value).empty() &&
        field.value.print() != own)
      return value;
  }
  DILOCO_CHECK(field.path == "guard.action") << field.path << " has one value";
  return own;
}

}  // namespace

SettingValues DefaultTable() {
  RunConfig config;
  RunFileExtras extras;
  const FieldTable table = RunFileTable(&config, &extras, ".");
  SettingValues values;
  for (const Field& field : table.fields()) {
    if (!field.required && HasStoredDefault(field.path))
      values[field.path] = OtherValue(table, field);
  }
  return values;
}

}  // namespace diloco
