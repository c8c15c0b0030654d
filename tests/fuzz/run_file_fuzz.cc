// Fuzzes a run file. The pieces are the file, the settings.txt of a run that
// has begun, the "key = value" lines of a `dilococtl set`, and further files,
// each with its name in the first line.
#include "common/model/fragments.h"
#include "common/wire/settings_bytes.h"
#include "coordinator/config/config.h"
#include "coordinator/runtime/settings.h"
#include "coordinator/store/state_dir.h"
#include "tests/fuzz/pieces.h"

namespace diloco::fuzz {
namespace {

// Workers accept the settings of every run file that the coordinator accepts.
void CheckWorkersAccept(const RunConfig& config) {
  MakePolicy(config);
  const auto layout = ModelLayout(config.model, config.sync.fragments);
  DILOCO_CHECK(layout.ok()) << layout.status();
  const auto settings =
      ParseRunSettings(SerializeRunSettings(MakeRunSettings(config, *layout)));
  DILOCO_CHECK(settings.ok()) << settings.status();
}

void FuzzRunFile(const Pieces& input) {
  UseFixedEnvironment();
  FaultFileSystem fs;
  if (!input[1].empty()) {
    PutIfPossible(&fs, JoinPath("state", kJournalHead), "");
    PutIfPossible(&fs, JoinPath("state", kSettingsFile), input[1]);
  }
  for (const std::string& piece : input.From(3)) {
    const auto [name, content] = Named(piece);
    PutIfPossible(&fs, name, content);
  }
  const auto loaded = ParseRunConfig(&fs, "run.yaml", input[0]);
  if (!loaded.ok()) return;
  CheckWorkersAccept(loaded->config);
  const std::string printed = PrintRunConfig(loaded->config);
  const auto again = ParseRunConfig(&fs, "run.yaml", printed);
  DILOCO_CHECK(again.ok()) << again.status();
  DILOCO_CHECK(SettingsText(again->config) == SettingsText(loaded->config));
  if (input[2].empty()) return;
  const auto changed = ChangeSettings(loaded->config, ParseSettings(input[2]));
  if (changed.ok()) CheckWorkersAccept(*changed);
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  diloco::fuzz::FuzzRunFile({data, size});
  return 0;
}
