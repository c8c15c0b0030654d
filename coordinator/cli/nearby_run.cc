#include "coordinator/cli/nearby_run.h"

#include <utility>
#include <vector>

#include "common/base/host_port.h"
#include "common/config/document.h"
#include "common/config/field_table.h"
#include "common/io/file_system.h"
#include "coordinator/config/config.h"

namespace diloco {
namespace {

// Reads only three keys, because loading a whole run file may need the network.
std::optional<NearbyRun> ReadNearbyRun(const std::string& dir,
                                       const std::string& name) {
  const absl::StatusOr<std::string> text =
      ReadConfigFile(FileSystem::Posix(), JoinPath(dir, name));
  ConfigErrors errors(name);
  Node root;
  if (!text.ok() || !ParseDocument(*text, &errors, &root)) return std::nullopt;
  std::string run;
  std::string control = RunConfig().listen.control;
  std::string state = JoinPath(dir, RunConfig().state.dir);
  FieldTable table;
  table.Add({.path = "run.name", .value = diloco::Text(&run, "a name")});
  table.Add({.path = "listen.control",
             .value = diloco::Text(&control, "an address")});
  table.Add({.path = "state.dir", .value = diloco::Path(&state, dir)});
  for (const Field& field : table.fields()) table.ReadAhead(root, field.path);
  if (run.empty()) return std::nullopt;
  const std::string host = HostOfAddress(control);
  if (host.empty()) return NearbyRun();
  if (host == "0.0.0.0" || host == "::")
    control = ReplaceHost(control, "127.0.0.1");
  return NearbyRun{control, JoinPath(state, "operator")};
}

}  // namespace

std::optional<NearbyRun> FindNearbyRun(const std::string& dir) {
  FileSystem* const fs = FileSystem::Posix();
  if (fs->Exists(JoinPath(dir, "run.yaml")))
    return ReadNearbyRun(dir, "run.yaml").value_or(NearbyRun());
  std::optional<NearbyRun> found;
  for (const std::string& name :
       fs->List(dir).value_or(std::vector<std::string>())) {
    if (!name.ends_with(".yaml") && !name.ends_with(".yml")) continue;
    std::optional<NearbyRun> run = ReadNearbyRun(dir, name);
    if (!run.has_value()) continue;
    if (found.has_value() && *found != *run) return NearbyRun();
    found = std::move(run);
  }
  return found;
}

}  // namespace diloco
