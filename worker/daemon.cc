#include "worker/daemon.h"

#include <atomic>
#include <cstdlib>
#include <filesystem>
#include <memory>
#include <thread>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/cause.h"
#include "common/base/environment.h"
#include "common/base/exit_codes.h"
#include "common/base/host_name.h"
#include "common/base/logging.h"
#include "common/base/mutex.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/metrics/process_metrics.h"
#include "common/rpc/enrolment.h"
#include "common/rpc/identity.h"
#include "common/security/credentials.h"
#include "common/security/http_proxy.h"
#include "common/security/token.h"
#include "common/transfer/transfer.h"
#include "worker/runtime/agent.h"
#include "worker/runtime/join.h"
#include "worker/sync/device_watch.h"
#include "worker/sync/gpu_fault.h"
#include "worker/transport/grpc_port.h"
#include "worker/update/identity.h"
#include "worker/update/private_scratch.h"

namespace diloco {
namespace {

// SIGUSR1 sets it, the agent takes it.
std::atomic<bool> checkpoint_requested{false};

// Completes the name and the address. Null in plain text. The caller holds the
// lock of the scratch directory.
absl::StatusOr<std::unique_ptr<TlsIdentity>> Identify(
    WorkerConfig& config, const AgentOptions& agent) {
  IdentityOptions options = {CredentialsDirOf(config), Env(kTokenVariable),
                             config.coordinator, config.name,
                             config.connect_timeout};
  if (config.name.empty()) config.name = ShortHostName();
  const bool enrolled = HasCredentials(options.dir);
  if (options.token.empty() && config.credentials.empty() && !enrolled)
    return nullptr;
  const auto owner = LoadIdentity(agent.fs, config.scratch);
  RETURN_IF_ERROR(AsConfigured(owner.status()));
  if (const std::optional<WorkerIdentity>& known = *owner)
    options.owner = known->worker;
  // Unusable data must not cost the token.
  if (!enrolled && agent.open_data)
    RETURN_IF_ERROR(AsConfigured(agent.open_data().status()));
  ASSIGN_OR_RETURN(auto identity, TlsIdentity::Establish(options));
  config.name = identity->name();
  config.coordinator = identity->coordinator();
  return identity;
}

// Failures also exit with 75, so a batch script needs this file to tell an idle
// worker from them.
void CreateIdleFile() {
  const std::string path = Env("DILOCO_IDLE_FILE");
  if (path.empty()) return;
  FileSystem* const fs = FileSystem::Posix();
  absl::Status created = fs->CreateDirs(DirName(path));
  if (created.ok()) created = fs->OpenForWrite(path).status();
  if (!created.ok()) {
    DILOCO_LOG(WARNING) << "cannot create DILOCO_IDLE_FILE: "
                        << created.message();
  }
}

void TellDeviceWatch(const absl::StatusOr<RunView>& view) {
  using Stage = DeviceWatch::Stage;
  Stage stage = Stage::kTraining;
  if (!view.ok() || view->stopping || view->drain) stage = Stage::kLeaving;
  if (view.ok() && view->phase == RunPhase::kFinished)
    stage = Stage::kRunFinished;
  DeviceWatch::Global().SetStage(stage, ExitCodeOfWorker(view.status()));
}

// Counts the rest of the process as one call into the device, since destructors
// and exit handlers use it. Nothing is left to upload or to save by then.
void WatchShutdown(int exit_code) {
  DeviceWatch::Global().SetStage(DeviceWatch::Stage::kLeaving, exit_code);
  [[maybe_unused]] static const auto* const kShutdown =
      new DeviceWatch::Call("shutdown");
}

}  // namespace

int ExitCodeOfWorker(const absl::Status& status) {
  return IsGpuFault(status) ? kExitTemporary
                            : ExitCodeFor(ExitingProgram::kWorker, status);
}

WorkerOverrides OverridesOf(absl::Span<const KeyFlag> flags) {
  WorkerOverrides overrides;
  overrides.has_token = !Env(kTokenVariable).empty();
  for (const KeyFlag& flag : flags) {
    const std::string key = absl::StrReplaceAll(flag.name, {{"-", "_"}});
    std::string value = flag.value.empty()
                            ? Env("DILOCO_" + absl::AsciiStrToUpper(key))
                            : flag.value;
    if (value.empty()) continue;
    std::error_code ignored;
    if (flag.is_path && value[0] != '~' && value[0] != '$' &&
        !value.starts_with("hf://"))
      value = std::filesystem::absolute(value, ignored);
    overrides.values[flag.key != nullptr ? flag.key : key] = value;
  }
  return overrides;
}

void AvoidScratchOfOtherRun(WorkerConfig& config) {
  const absl::StatusOr<JoinToken> token = ParseToken(Env(kTokenVariable));
  if (config.scratch != WorkerConfig().scratch || !config.credentials.empty() ||
      !token.ok())
    return;
  const std::string own =
      absl::StrCat(config.scratch, "-", token->authority.Short());
  if (!FileSystem::Posix()->Exists(own) &&
      CheckSameAuthority(*token, CredentialsDirOf(config)).ok())
    return;
  DILOCO_LOG(INFO) << config.scratch << " is another run's, so this run uses "
                   << own << "; to resume, give the token or that --scratch";
  config.scratch = own;
}

void HandleWorkerSignals() {
  InstallShutdownHandler([] { checkpoint_requested = true; });
}

// Neither a step nor a write that takes longer may hold the machine up: what
// lies in the scratch directory is whole at any moment.
void EndWhenDrainIsOver(const WorkerConfig& config,
                        std::function<void(int)> exit) {
  std::thread([limit = config.drain_timeout, name = config.name,
               exit = std::move(exit)] {
    while (!WaitForShutdown(absl::Hours(1))) continue;
    Clock* const clock = Clock::Real();
    Instant end = clock->Now() + limit;
    Mutex mu;
    CondVar never;
    MutexLock lock(&mu);
    while (clock->Now() < end) never.WaitFor(&mu, end - clock->Now());
    DILOCO_LOG(WARNING)
        << "drain_timeout of " << absl::FormatDuration(limit)
        << " has passed; exiting now" << (name.empty() ? "" : " worker=")
        << name << ": the next start resumes from the scratch directory";
    exit(EXIT_SUCCESS);
  }).detach();
}

absl::StatusOr<DaemonEnd> RunDaemon(WorkerConfig& config, AgentOptions options,
                                    CoordinatorPort** connected) {
  MetricsRegistry metrics;
  AddProcessMetrics(&metrics);
  std::unique_ptr<MetricsServer> http;
  if (!config.metrics.empty()) {
    ASSIGN_OR_RETURN(http, MetricsServer::Start(config.metrics, &metrics,
                                                [] { return std::string(); }));
  }
  RETURN_IF_ERROR(UseProxy(config.proxy));
  if (const std::optional<HttpProxy> proxy = ProxyInUse())
    DILOCO_LOG(INFO) << "connecting through proxy=" << proxy->address;
  auto lock = LockScratch(options.fs, config.scratch);
  RETURN_IF_ERROR(AsConfigured(lock.status()));
  MakeScratchPrivate(config.scratch);
  options.scratch_lock = *std::move(lock);
  const auto identity = Identify(config, options);
  if (!identity.ok() && ShutdownRequested()) return DaemonEnd::kLeft;
  RETURN_IF_ERROR(identity.status());
  ASSIGN_OR_RETURN(
      std::unique_ptr<CoordinatorPort> port,
      MakeGrpcPort(config.coordinator, {.transfer = {},
                                        .bulk_rate = config.bulk_max_rate,
                                        .metrics = &metrics}));
  options.worker = config.name;
  options.run = config.run;
  options.lineage = config.lineage;
  options.scratch = config.scratch;
  options.connect_timeout = config.connect_timeout;
  options.give_up_after = config.give_up_after;
  options.idle_timeout = config.idle_timeout;
  options.checkpoint_every = config.checkpoint_every;
  options.checkpoint_with_update = config.checkpoint_with_update;
  options.drain_timeout = config.drain_timeout;
  options.port = port.get();
  if (connected != nullptr) *connected = port.get();
  options.metrics = &metrics;
  options.checkpoint_requested = [] {
    return checkpoint_requested.exchange(false);
  };
  options.stop_requested = [] { return ShutdownRequested(); };
  options.on_news = TellDeviceWatch;
  Agent agent(std::move(options));
  absl::Status ran = agent.Run();
  if (!ran.ok() && *identity != nullptr) ran = (*identity)->AfterFailure(ran);
  const bool idle = ran.ok() && agent.left_idle() && !ShutdownRequested();
  WatchShutdown(idle ? kExitTemporary : ExitCodeOfWorker(ran));
  RETURN_IF_ERROR(ran);
  if (idle) {
    CreateIdleFile();
    return DaemonEnd::kLeftIdle;
  }
  return agent.left_early() || ShutdownRequested() ? DaemonEnd::kLeft
                                                   : DaemonEnd::kRunFinished;
}

absl::StatusOr<std::string> FetchRunFile(WorkerConfig& config,
                                         const std::string& name) {
  const AgentOptions options;
  RETURN_IF_ERROR(UseProxy(config.proxy));
  const auto lock = LockScratch(options.fs, config.scratch);
  RETURN_IF_ERROR(AsConfigured(lock.status()));
  MakeScratchPrivate(config.scratch);
  ASSIGN_OR_RETURN(const auto identity, Identify(config, options));
  ASSIGN_OR_RETURN(const auto port, MakeGrpcPort(config.coordinator, {}));
  const CancelFlag never = false;
  Instant end = options.clock->Now() + config.connect_timeout;
  for (bool first = true;; first = false) {
    auto text = port->ReadText({.name = name, .bytes = 1 << 28}, never);
    const absl::Status& status = text.status();
    if (status.ok()) return text;
    if (absl::IsNotFound(status) || absl::IsInvalidArgument(status)) return "";
    if (CauseOf(status) == Cause::kRecovering)
      end = options.clock->Now() + config.connect_timeout;
    if (!IsTransient(status) || options.clock->Now() > end ||
        WaitForShutdown(absl::Seconds(1)))
      return identity == nullptr ? status : identity->AfterFailure(status);
    if (first) {
      DILOCO_LOG(WARNING) << "cannot reach the run yet, trying again: "
                          << status.message();
    }
  }
}

}  // namespace diloco
