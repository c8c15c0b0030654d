#include "worker/run_command.h"

#include <algorithm>
#include <atomic>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <memory>
#include <optional>
#include <string>
#include <thread>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/host_name.h"
#include "common/base/ids.h"
#include "common/base/log_output.h"
#include "common/base/logging.h"
#include "common/base/mutex.h"
#include "common/base/resources.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/data/token_files.h"
#include "common/metrics/process_metrics.h"
#include "common/security/credentials.h"
#include "common/security/token.h"
#include "worker/config.h"
#include "worker/runtime/agent.h"
#include "worker/runtime/read_ahead.h"
#include "worker/runtime/shard_source.h"
#include "worker/tools/flags.h"
#include "worker/train/device.h"
#include "worker/train/torch_trainer.h"
#include "worker/transport/grpc_port.h"
#include "worker/transport/identity.h"

namespace diloco {
namespace {

// Exit codes (README): what a supervisor should do about it.
constexpr int kExitRefused = 3;
constexpr int kExitIncompatible = 4;

int ExitCodeOf(const absl::Status& status) {
  switch (status.code()) {
    case absl::StatusCode::kOk:
      return kExitOk;
    case absl::StatusCode::kInvalidArgument:
    case absl::StatusCode::kNotFound:
    case absl::StatusCode::kOutOfRange:
      return kExitUsage;
    case absl::StatusCode::kPermissionDenied:
    case absl::StatusCode::kUnauthenticated:
    case absl::StatusCode::kAlreadyExists:
      return kExitRefused;
    case absl::StatusCode::kFailedPrecondition:
      return kExitIncompatible;
    case absl::StatusCode::kUnavailable:
    case absl::StatusCode::kDeadlineExceeded:
    case absl::StatusCode::kResourceExhausted:
      return kExitTemporary;
    default:
      return kExitFailed;
  }
}

// Neither a step nor a write that takes longer may hold the machine up: what
// lies in the scratch directory is whole at any moment.
void EndWhenDrainIsOver(const WorkerConfig& config) {
  std::thread([limit = config.drain_timeout, name = config.name] {
    while (!WaitForShutdown(absl::Hours(1))) continue;
    Clock* const clock = Clock::Real();
    const Instant end = clock->Now() + limit;
    Mutex mu;
    CondVar never;
    MutexLock lock(&mu);
    while (clock->Now() < end) never.WaitFor(&mu, end - clock->Now());
    DILOCO_LOG(WARNING)
        << "drain_timeout of " << absl::FormatDuration(limit)
        << " is over; ends at once worker=" << name
        << ": the next start resumes from the scratch directory";
    std::_Exit(kExitOk);
  }).detach();
}

// SIGUSR1 sets it, the agent takes it.
std::atomic<bool> checkpoint_requested{false};

std::string Variable(const std::string& name) {
  const char* value = std::getenv(name.c_str());
  return value == nullptr ? "" : value;
}

// A key of the worker file that a flag or a DILOCO_ variable can set.
struct KeyFlag {
  const char* name;
  bool is_path;
  const char* help;
  std::string value = "";
};

WorkerOverrides OverridesOf(absl::Span<const KeyFlag> flags) {
  WorkerOverrides overrides;
  overrides.has_token = !Variable(kTokenVariable).empty();
  for (const KeyFlag& flag : flags) {
    const std::string key = absl::StrReplaceAll(flag.name, {{"-", "_"}});
    std::string value = flag.value.empty()
                            ? Variable("DILOCO_" + absl::AsciiStrToUpper(key))
                            : flag.value;
    if (value.empty()) continue;
    std::error_code ignored;
    if (flag.is_path && value[0] != '~' && value[0] != '$')
      value = std::filesystem::absolute(value, ignored);
    overrides.values[key] = value;
  }
  return overrides;
}

// Completes the name and the address. Null in plain text.
absl::StatusOr<std::unique_ptr<TlsIdentity>> Identify(WorkerConfig& config) {
  const IdentityOptions options = {CredentialsDirOf(config),
                                   Variable(kTokenVariable), config.coordinator,
                                   config.name, config.connect_timeout};
  if (config.name.empty()) config.name = ShortHostName();
  if (options.token.empty() && config.credentials.empty() &&
      !HasCredentials(options.dir))
    return nullptr;
  ASSIGN_OR_RETURN(auto identity, TlsIdentity::Establish(options));
  config.name = identity->name();
  config.coordinator = identity->coordinator();
  return identity;
}

absl::Status RunAgent(WorkerConfig& config, bool take_over) {
  FileSystem* const fs = FileSystem::Posix();
  Weights sources = config.mixture;
  if (!config.shard.empty()) sources = {{config.shard, 1}};
  // Before anybody is asked.
  for (const auto& [path, weight] : sources) {
    if (fs->Exists(path)) continue;
    const absl::Status found = FindTokenFiles(fs, path).status();
    if (!found.ok()) {
      return absl::NotFoundError(absl::StrCat(
          found.message(),
          ": no such token file; `diloco-worker tokenize` makes one, "
          "worker.yaml names it as data_dir and shard"));
    }
  }
  const absl::StatusOr<Device> device = OpenDevice(config.device);
  if (!device.ok()) {
    return absl::InvalidArgumentError(device.status().message());
  }
  MetricsRegistry metrics;
  AddProcessMetrics(&metrics);
  std::unique_ptr<MetricsServer> http;
  if (!config.metrics.empty()) {
    ASSIGN_OR_RETURN(http, MetricsServer::Start(config.metrics, &metrics,
                                                [] { return std::string(); }));
  }
  const auto identity = Identify(config);
  if (!identity.ok())
    return ShutdownRequested() ? absl::OkStatus() : identity.status();
  ASSIGN_OR_RETURN(std::unique_ptr<CoordinatorPort> port,
                   MakeGrpcPort({.coordinator = config.coordinator,
                                 .bulk_rate = config.bulk_max_rate,
                                 .metrics = &metrics}));
  AgentOptions options;
  options.worker = config.name;
  options.run = config.run;
  options.lineage = config.lineage;
  options.scratch = config.scratch;
  options.take_over = take_over;
  options.connect_timeout = config.connect_timeout;
  options.checkpoint_every = config.checkpoint_every;
  options.checkpoint_with_update = config.checkpoint_with_update;
  options.drain_timeout = config.drain_timeout;
  options.port = port.get();
  options.metrics = &metrics;
  const int threads =
      config.threads != 0 ? static_cast<int>(config.threads) : AutoThreads();
  DILOCO_LOG(INFO) << "trains on device=" << device->name
                   << " threads=" << threads
                   << (device->gpu ? " gpu=" + QuoteText(device->gpu->name)
                                   : "");
  options.make_trainer = [&config, &device, threads](
                             const RunSettings& settings,
                             const Layout& layout) {
    return MakeTorchTrainer(
        settings.model, layout, settings.train,
        {.threads = threads,
         .micro_batch = static_cast<int64_t>(config.micro_batch),
         .device = device->name,
         .recompute = config.recompute});
  };
  options.open_data =
      [fs, &config,
       &sources]() -> absl::StatusOr<std::unique_ptr<BatchSource>> {
    ASSIGN_OR_RETURN(
        std::unique_ptr<BatchSource> data,
        sources.empty()
            ? OpenDirectorySource(fs, config.data_dir, config.name)
            : OpenMixedSource(fs, sources, config.dtype, config.name));
    return ReadAhead(std::move(data), Threads::Real());
  };
  options.checkpoint_requested = [] {
    return checkpoint_requested.exchange(false);
  };
  options.stop_requested = [] { return ShutdownRequested(); };
  options.after_apply = after_apply_hook;
  Agent agent(std::move(options));
  return agent.Run();
}

}  // namespace

int RunWorker(int argc, char** argv) {
  std::string config_path;
  std::string log_level = "info";
  std::string log_format = "text";
  bool take_over = false;
  Flags flags("run",
              "Joins a run and trains until it ends. An invitation goes in "
              "DILOCO_JOIN_TOKEN.");
  flags.Text("config", &config_path,
             "worker file (see deploy/examples/worker.yaml)");
  flags.Text("log-level", &log_level, "debug, info, warning or error");
  flags.Text("log-format", &log_format,
             "text, or json for one object per line");
  flags.Switch("take-over", &take_over,
               "replace a running worker that has the same name");
  KeyFlag keys[] = {
      {"coordinator", false, "HOST:PORT (or DILOCO_COORDINATOR)"},
      {"name", false, "this worker's name (or DILOCO_NAME)"},
      {"device", false, "auto, cpu, cuda or cuda:N (or DILOCO_DEVICE)"},
      {"shard", true, "token file or quoted pattern (or DILOCO_SHARD)"},
      {"data-dir", true, "directory of leased data (or DILOCO_DATA_DIR)"},
      {"scratch", true,
       "directory for state and credentials (or DILOCO_SCRATCH)"}};
  for (KeyFlag& key : keys) flags.Text(key.name, &key.value, key.help);
  if (const std::optional<int> code = flags.Parse(argc, argv)) return *code;
  LogLevel level;
  if (!ParseLogLevel(log_level, &level)) {
    std::fprintf(stderr, "--log-level %s: one of debug, info, warning, error\n",
                 log_level.c_str());
    return kExitUsage;
  }
  if (const absl::Status set = SetLogFormat(log_format); !set.ok()) {
    PrintStartupError(set.message());
    return kExitUsage;
  }
  SetLogLevel(level);
  SetLogComponent("worker");
  InstallShutdownHandler([] { checkpoint_requested = true; });
  absl::StatusOr<LoadedWorker> loaded =
      LoadWorkerConfig(FileSystem::Posix(), config_path, OverridesOf(keys));
  if (!loaded.ok()) {
    PrintStartupError(loaded.status().message());
    return kExitUsage;
  }
  for (const std::string& warning : loaded->warnings) {
    DILOCO_LOG(WARNING) << warning;
  }
  EndWhenDrainIsOver(loaded->config);
  const absl::Status status = RunAgent(loaded->config, take_over);
  if (status.ok()) {
    DILOCO_LOG(INFO) << "done worker=" << loaded->config.name;
  } else {
    DILOCO_LOG(ERROR) << "ended worker=" << loaded->config.name << ": "
                      << status.message();
  }
  return ExitCodeOf(status);
}

}  // namespace diloco
