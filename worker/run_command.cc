#include "worker/run_command.h"

#include <algorithm>
#include <atomic>
#include <csignal>
#include <cstdio>
#include <cstring>
#include <memory>
#include <optional>
#include <string>
#include <utility>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/environment.h"
#include "common/base/exit_codes.h"
#include "common/base/host_name.h"
#include "common/base/ids.h"
#include "common/base/log_output.h"
#include "common/base/logging.h"
#include "common/base/resources.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/rpc/enrolment.h"
#include "common/security/credentials.h"
#include "common/security/http_proxy.h"
#include "worker/config.h"
#include "worker/daemon.h"
#include "worker/island/island.h"
#include "worker/island/launcher.h"
#include "worker/runtime/agent.h"
#include "worker/site_data.h"
#include "worker/sync/device_watch.h"
#include "worker/sync/trainer.h"
#include "worker/train/device.h"
#include "worker/train/torch_trainer.h"

namespace diloco {
namespace {

TorchOptions TorchOptionsOf(const WorkerConfig& config) {
  return {static_cast<int>(config.threads), config.micro_batch, config.device,
          config.recompute};
}

absl::StatusOr<AgentOptions> TrainAlone(const WorkerConfig& config) {
  // A GPU can hang as early as its first kernel.
  const auto gpu = std::make_shared<std::atomic<bool>>(true);
  WatchDevice(
      [timeout = config.island.timeout, drain = config.drain_timeout, gpu] {
        return DeviceWatch::Limits{.timeout = timeout,
                                   .after_the_run = drain,
                                   .gpu = *gpu,
                                   .alone = true};
      },
      [](int code) { std::_Exit(code); });
  const absl::StatusOr<Device> device = OpenDevice(config.device);
  if (absl::IsUnavailable(device.status())) return device.status();
  if (!device.ok()) {
    return absl::InvalidArgumentError(device.status().message());
  }
  TorchOptions torch = TorchOptionsOf(config);
  torch.device = device->name;
  if (torch.threads == 0) torch.threads = AutoThreads();
  DILOCO_LOG(INFO) << "training on device=" << device->name
                   << " threads=" << torch.threads
                   << (device->gpu ? " gpu=" + QuoteText(device->gpu->name)
                                   : "");
  AgentOptions options;
  options.gpu_trouble = device->gpu_trouble;
  *gpu = device->gpu.has_value();
  options.make_trainer = [torch](const RunSettings& settings,
                                 const Layout& layout) {
    return MakeTorchTrainer(settings.model, layout, settings.train, torch);
  };
  return options;
}

AgentOptions TrainOnIsland(Island& island) {
  AgentOptions options;
  options.ranks = island.ranks();
  options.gpu_trouble = island.device().gpu_trouble;
  options.share_holders = island.share_holders();
  options.make_trainer = [&island](const RunSettings& settings, const Layout&) {
    return island.MakeTrainer(settings);
  };
  return options;
}

// Only rank 0 talks to the coordinator, so the other nodes of an island need
// neither its address nor credentials.
absl::StatusOr<LoadedWorker> LoadForRank(const std::string& path,
                                         WorkerOverrides overrides,
                                         const RankFlags& ranks) {
  auto loaded = LoadWorkerConfig(FileSystem::Posix(), path, overrides);
  if (loaded.ok()) return loaded;
  overrides.has_token = true;
  auto follower = LoadWorkerConfig(FileSystem::Posix(), path, overrides);
  if (!follower.ok()) return loaded;
  const auto place = FindPlacement(follower->config.island.launcher, ranks);
  return place.ok() && place->rank > 0 ? follower : loaded;
}

// Null for a single process.
Island* FormIsland(const Placement& place, const WorkerConfig& config) {
  if (place.ranks == 1) return nullptr;
  return &Island::Form({place,
                        config.island,
                        TorchOptionsOf(config),
                        config.scratch,
                        {{"command", "run"}, {"run", config.run}},
                        ExitCodeOfWorker});
}

absl::StatusOr<DaemonEnd> RunAgent(WorkerConfig& config, bool take_over,
                                   const Placement& place, Island* island) {
  RETURN_IF_ERROR(CheckSiteData(config));  // Before anybody is asked.
  ASSIGN_OR_RETURN(AgentOptions options, island != nullptr
                                             ? TrainOnIsland(*island)
                                             : TrainAlone(config));
  if (options.gpu_trouble.empty()) WarnOfIdleGpus(config.device, place);
  options.take_over = take_over;
  CoordinatorPort* port = nullptr;
  options.open_data = [&] { return OpenSiteData(config, port); };
  absl::StatusOr<DaemonEnd> end = RunDaemon(config, std::move(options), &port);
  if (absl::IsCancelled(end.status()) && ShutdownRequested())
    return DaemonEnd::kLeft;
  return end;
}

// Prints the settings, and opens the data that needs no coordinator.
absl::Status PrintAndCheck(WorkerConfig config, const RankFlags& ranks) {
  if (config.name.empty()) config.name = ShortHostName();
  if (!Env(kTokenVariable).empty() || HasCredentials(CredentialsDirOf(config)))
    std::puts("# The invitation decides the worker's name in the run.");
  std::fputs(PrintWorkerConfig(config).c_str(), stdout);
  std::fflush(stdout);
  // Only rank 0 reads data.
  const auto place = FindPlacement(config.island.launcher, ranks);
  if (place.ok() && place->rank > 0) return absl::OkStatus();
  RETURN_IF_ERROR(CheckSiteData(config));
  return AsConfigured(OpenSiteData(config, /*port=*/nullptr).status());
}

}  // namespace

int RunWorker(const RunArguments& a, const GivenFlags& flags) {
  LogLevel level;
  if (!ParseLogLevel(a.log_level, &level)) {
    std::fprintf(stderr, "--log-level %s: one of debug, info, warning, error\n",
                 a.log_level.c_str());
    return kExitUsage;
  }
  if (const absl::Status set = SetLogFormat(a.log_format); !set.ok()) {
    PrintStartupError(set.message());
    return kExitUsage;
  }
  SetLogLevel(level);
  SetLogComponent("worker");
  absl::StatusOr<LoadedWorker> loaded =
      LoadForRank(a.config, OverridesOf(a.keys), a.ranks);
  if (!loaded.ok()) {
    PrintStartupError(loaded.status().message());
    return kExitUsage;
  }
  for (const std::string& warning : loaded->warnings) {
    DILOCO_LOG(WARNING) << warning;
  }
  if (loaded->config.text.empty()) {
    flags.WarnIfSet({"field", "split", "encoding", "skip-bad"},
                    "without --text");
  } else {
    TextSpec& spec = loaded->config.text[0].spec;
    if (!a.field.empty()) spec.field = Printable(a.field);
    if (!a.split.empty()) spec.split = Printable(a.split);
    if (!a.encoding.empty()) spec.encoding = Printable(a.encoding);
    if (a.skip_bad) spec.skip_bad = true;
  }
  AvoidScratchOfOtherRun(loaded->config);
  if (a.check) {
    const absl::Status checked = PrintAndCheck(loaded->config, a.ranks);
    // The data may be on another machine.
    if (!checked.ok()) {
      DILOCO_LOG(WARNING) << "a start here would fail: " << checked.message();
    }
    return kExitOk;
  }
  // A site outlives its terminal. An island's ranks inherit this setting.
  (void)std::signal(SIGHUP, SIG_IGN);
  const absl::StatusOr<Placement> place = LaunchRanks(
      loaded->config.island.launcher, a.ranks, loaded->config.device);
  if (!place.ok()) {
    PrintStartupError(place.status().message());
    return ExitCodeOfWorker(place.status());
  }
  HandleWorkerSignals();
  Island* const island = FormIsland(*place, loaded->config);
  EndWhenDrainIsOver(loaded->config, [island](int code) {
    if (island != nullptr) island->Exit(code);
    std::_Exit(code);
  });
  const absl::StatusOr<DaemonEnd> end =
      RunAgent(loaded->config, a.take_over, *place, island);
  int code = ExitCodeOfWorker(end.status());
  if (end.ok() && *end == DaemonEnd::kLeftIdle) {
    code = kExitTemporary;
  } else if (end.ok()) {
    DILOCO_LOG(INFO) << "done worker=" << loaded->config.name;
  } else {
    DILOCO_LOG(ERROR) << "ended worker=" << loaded->config.name << ": "
                      << end.status().message();
  }
  if (island != nullptr) island->Exit(code);
  return code;
}

}  // namespace diloco
