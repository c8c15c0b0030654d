// `dilococtl fork`: a new run from theta and momentum of another one.
#include <cstdio>
#include <string>

#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/model/fragments.h"
#include "common/tensor/layout.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/new_owner.h"
#include "coordinator/cli/run_file.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/config/config.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/config/store_config.h"
#include "coordinator/offline/lineage.h"
#include "coordinator/remote/inventory.h"
#include "coordinator/remote/store_log.h"

namespace diloco {
namespace {

// Leads the store of the new run; null if it has none.
absl::StatusOr<std::unique_ptr<StoreRun>> LeadNewStore(
    const std::string& run_file) {
  ASSIGN_OR_RETURN(const StoreSection section,
                   ReadStoreSection(FileSystem::Posix(), run_file));
  if (section.store.url.empty()) return nullptr;
  ASSIGN_OR_RETURN(
      std::unique_ptr<StoreRun> store,
      StoreRun::Open(section.store, section.state_dir, section.run));
  const auto check_empty = [&] {
    RETURN_IF_ERROR(CheckRestoreFinished(*store->bucket));
    return store->mirror->log().end().records() == 0
               ? absl::OkStatus()
               : absl::AlreadyExistsError(section.store.url +
                                          " holds a run; a fork is a new run, "
                                          "so give store.url another prefix");
  };
  RETURN_IF_ERROR(check_empty());
  RETURN_IF_ERROR(store->LeadIfIdle());
  RETURN_IF_ERROR(check_empty());
  return store;
}

absl::Status RunFork(const Invocation& invocation) {
  if (!invocation.Has("at") || !invocation.Has("config")) {
    return absl::InvalidArgumentError(
        "fork needs --at VERSION and --config FILE, the run file of the new "
        "run");
  }
  ASSIGN_OR_RETURN(const uint64_t version,
                   ParseCount("at", invocation.Get("at")));
  ASSIGN_OR_RETURN(const auto source, RunSource::Open(invocation.positional[0],
                                                      RunSource::kObjects));
  ASSIGN_OR_RETURN(const LoadedRun loaded,
                   LoadRunFile(invocation.Get("config"), source->dir()));
  const RunConfig& config = loaded.config;
  ASSIGN_OR_RETURN(const Layout layout,
                   ModelLayout(config.model, config.sync.fragments));
  const NewOwner owner(config.state.dir);
  ForkTarget target;
  target.state_dir = config.state.dir;
  target.run = config.run;
  target.settings_text = SettingsText(config);
  target.settings_digest = SettingsDigest(config);
  target.layout_digest = layout.ComputeDigest();
  target.codec_down = config.sync.down;
  target.optimizer = config.outer.rule;
  ASSIGN_OR_RETURN(const std::unique_ptr<StoreRun> store,
                   LeadNewStore(invocation.Get("config")));
  if (store != nullptr) target.store = store->leadership.get();
  ASSIGN_OR_RETURN(const RunCreated created,
                   Fork(FileSystem::Posix(), source->dir(), version, target,
                        RandomBytes(16), source->bucket()));
  RETURN_IF_ERROR(SaveRunInputs(FileSystem::Posix(), config));
  if (store != nullptr) RETURN_IF_ERROR(store->SaveFiles());
  RETURN_IF_ERROR(owner.Apply());
  if (invocation.json) {
    nlohmann::ordered_json json;
    json["state"] = target.state_dir;
    json["run"] = created.run;
    json["lineage"] = ToHex(created.lineage);
    json["digest"] = created.fragments[0].digest.ToHex();
    std::printf("%s\n", JsonLine(json).c_str());
    return absl::OkStatus();
  }
  std::printf("%s: run %s starts from model %s, version %lu\n",
              target.state_dir.c_str(), created.run.c_str(),
              created.fragments[0].digest.Short().c_str(),
              static_cast<unsigned long>(version));
  return absl::OkStatus();
}

}  // namespace

CommandSpec ForkCommand() {
  CommandSpec command;
  command.name = "fork";
  command.summary = "start a new run from a version of this one";
  command.positional = {"DIR"};
  command.flags = {{"at", "VERSION", "version to start from (required)"},
                   {"config", "FILE", "run file of the new run (required)"}};
  command.details =
      "Copies the global model and outer state into the state.dir of FILE,\n"
      "a new or empty one. Then start a coordinator with FILE. Any setting\n"
      "except the model may differ. The run in DIR is not changed and can\n"
      "keep running. If FILE names a store, the new run goes there.\n";
  command.details += kRunSourceHelp;
  command.example = "  dilococtl fork state --at 40 --config lower-lr.yaml\n";
  command.run = RunFork;
  return command;
}

}  // namespace diloco
