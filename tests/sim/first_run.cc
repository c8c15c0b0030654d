#include "tests/sim/first_run.h"

#include "common/base/logging.h"
#include "tests/support/fault_file_system.h"
#include "yaml-cpp/yaml.h"

namespace diloco::sim {

const RunConfig& FirstRun() {
  static const RunConfig config = [] {
    YAML::Node file = YAML::LoadFile(DILOCO_FIRST_RUN);
    file.remove("eval");
    for (const char* key : {"manifest", "tokenizer"}) file["data"].remove(key);
    FaultFileSystem empty;
    const auto run = ParseRunConfig(&empty, "first-run.yaml", YAML::Dump(file));
    DILOCO_CHECK(run.ok()) << run.status().message();
    return run->config;
  }();
  return config;
}

}  // namespace diloco::sim
