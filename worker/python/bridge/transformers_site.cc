#include "worker/python/bridge/transformers_site.h"

#include <filesystem>
#include <utility>

#include "common/base/resources.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/model/transformers_model.h"
#include "worker/site_data.h"

namespace diloco {

absl::StatusOr<LoadedWorker> LoadTransformersSite(const nlohmann::json& hello) {
  KeyFlag keys[] = {{"device", false, ""},
                    {"text", true, ""},
                    {"scratch", true, ""},
                    {"coordinator", false, ""},
                    {"proxy", false, ""},
                    {"name", false, ""},
                    {"shard", true, ""},
                    {"data-dir", true, ""},
                    {"idle-timeout", false, ""},
                    {"launcher", false, "", "", "island.launcher"},
                    {"island-shard", false, "", "", "island.shard"},
                    {"island-timeout", false, "", "", "island.timeout"}};
  for (KeyFlag& key : keys) key.value = hello.value(key.name, "");
  WorkerOverrides overrides = OverridesOf(keys);
  // Every node reads its own settings, but only rank 0 needs a coordinator.
  overrides.has_token |= hello.contains("wants_settings");
  ASSIGN_OR_RETURN(LoadedWorker loaded,
                   LoadWorkerConfig(FileSystem::Posix(),
                                    hello.value("config", ""), overrides));
  WorkerConfig& config = loaded.config;
  if (config.island.shard == Sharding::kOptimizer) {
    return absl::InvalidArgumentError(
        "island.shard: the trainer transformers has no mode optimizer; use "
        "auto, none, or gradients, which shards the weights too");
  }
  if (!config.text.empty() && hello.contains("field"))
    config.text[0].spec.field = Printable(hello.value("field", ""));
  AvoidScratchOfOtherRun(config);
  return loaded;
}

absl::Status SendMachineSettings(ClientLink& link, const WorkerConfig& config) {
  const std::optional<Sharding>& shard = config.island.shard;
  return link.Send(
      {{"op", "settings"},
       {"device", config.device},
       {"threads", config.threads},
       {"cpus", AutoThreads()},
       {"memory_bytes", UsableMemoryBytes()},
       {"micro_batch", config.micro_batch},
       {"recompute", config.recompute},
       {"shard", shard.has_value() ? ShardingName(*shard) : "auto"},
       {"slurm", config.island.launcher == Launcher::kSlurm},
       {"alone", config.island.launcher == Launcher::kNone},
       {"scratch", std::filesystem::absolute(config.scratch)}});
}

absl::Status SendArchitecture(ClientLink& link, WorkerConfig config) {
  // Unusable data must not cost the token.
  RETURN_IF_ERROR(CheckSiteData(config));
  const auto text = FetchRunFile(config, kTrainerAttachment);
  if (ShutdownRequested()) return absl::OkStatus();
  RETURN_IF_ERROR(text.status());
  if (text->empty()) {
    return absl::FailedPreconditionError(
        "this run is not for the trainer transformers; join it with "
        "diloco-worker run or its own Python script, as `dilococtl invite` "
        "shows");
  }
  return link.Send({{"op", "plan"}, {"text", *text}});
}

absl::Status SendConstants(ClientLink& link, WorkerConfig config,
                           const std::string& name) {
  const auto bytes = FetchRunFile(config, name);
  if (ShutdownRequested()) return absl::OkStatus();
  RETURN_IF_ERROR(bytes.status());
  return link.Send({{"op", "plan"}, {"bytes", bytes->size()}}, *bytes);
}

absl::StatusOr<DaemonEnd> RunTransformersSite(WorkerConfig& config,
                                              AgentOptions options) {
  CoordinatorPort* port = nullptr;
  options.trainer = kTransformersTrainer;
  options.open_data = [&] { return OpenSiteData(config, port); };
  absl::StatusOr<DaemonEnd> end = RunDaemon(config, std::move(options), &port);
  if (absl::IsCancelled(end.status()) && ShutdownRequested())
    return DaemonEnd::kLeft;
  return end;
}

}  // namespace diloco
