// Prints the keys of the run file and the worker file for reference.py, one per
// line: file, key, accepted values, default, when it may change, description.
#include "absl/strings/str_format.h"
#include "common/config/field_table.h"
#include "coordinator/config/config_fields.h"
#include "coordinator/config/defaults.h"
#include "coordinator/config/presets.h"
#include "worker/config.h"

namespace diloco {
namespace {

const char* ChangeName(Change change) {
  switch (change) {
    case Change::kFixed:
      return "never";
    case Change::kBoundary:
      return "next round";
    case Change::kAtOnce:
      return "immediately";
    case Change::kLocal:
      return "on restart";
  }
  return "";
}

void PrintKeys(const char* file, const FieldTable& table) {
  for (const Field& field : table.fields()) {
    absl::PrintF("%s\t%s\t%s\t%s\t%s\t%s\n", file, field.path,
                 field.value.expected,
                 field.required ? "" : field.value.print(),
                 ChangeName(field.change), field.doc);
  }
}

}  // namespace
}  // namespace diloco

int main() {
  diloco::RunConfig run;
  diloco::RunFileExtras extras;
  const diloco::FieldTable table = diloco::RunFileTable(&run, &extras, ".");
  diloco::ApplyDefaultTable(table);
  diloco::ApplyPreset(run.sync.preset, &run);
  diloco::PrintKeys("run", table);
  diloco::WorkerConfig worker;
  diloco::PrintKeys("worker",
                    diloco::WorkerFileTable(&worker, &worker.shard, "."));
}
