// diloco-bridge: the worker process that the Python package starts.

#include <cstdio>
#include <cstdlib>
#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "absl/strings/numbers.h"
#include "common/base/environment.h"
#include "common/base/exit_codes.h"
#include "common/base/log_output.h"
#include "common/base/logging.h"
#include "common/base/process.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/base/version.h"
#include "common/io/openssl_check.h"
#include "common/model/tensor_file.h"
#include "worker/daemon.h"
#include "worker/python/bridge/farewell.h"
#include "worker/python/bridge/global_model.h"
#include "worker/python/bridge/scratch.h"
#include "worker/python/bridge/site.h"
#include "worker/python/bridge/transformers_site.h"
#include "worker/update/identity.h"

namespace diloco {
namespace {

// The data stays in Python, so a batch is only a size.
class PythonData final : public BatchSource {
 public:
  uint64_t tokens() const override { return 0; }
  uint32_t max_token() const override { return 0; }
  std::string Describe() const override { return "from the Python loop"; }
  absl::Status Prepare(const RunSettings&,
                       const std::vector<uint32_t>&) override {
    return absl::OkStatus();
  }
  absl::StatusOr<Batch> Read(uint64_t, int64_t windows) override {
    Batch batch;
    batch.windows = windows;
    return batch;
  }
};

bool HasDefaultScratch(const nlohmann::json& hello) {
  return !hello.contains("scratch") && !hello.contains("config") &&
         Env("DILOCO_SCRATCH").empty();
}

absl::StatusOr<LoadedWorker> LoadOwnLoop(nlohmann::json hello) {
  if (HasDefaultScratch(hello))
    hello["scratch"] = DefaultScratch(hello.value("name", Env("DILOCO_NAME")));
  KeyFlag keys[] = {{"coordinator", false, ""},
                    {"proxy", false, ""},
                    {"name", false, ""},
                    {"scratch", true, ""},
                    {"connect_timeout", false, ""},
                    {"idle_timeout", false, ""},
                    {"drain_timeout", false, ""},
                    {"island-timeout", false, "", "", "island.timeout"}};
  for (KeyFlag& key : keys) key.value = hello.value(key.name, "");
  return LoadWorkerConfig(FileSystem::Posix(), hello.value("config", ""),
                          OverridesOf(keys));
}

absl::StatusOr<WorkerConfig> ConfigOf(const nlohmann::json& hello) {
  ASSIGN_OR_RETURN(LoadedWorker loaded, hello.contains("trainer")
                                            ? LoadTransformersSite(hello)
                                            : LoadOwnLoop(hello));
  // The trainer `transformers` starts several bridges, of which one joins.
  if (hello.contains("trainer") && !hello.contains("tensors"))
    loaded.warnings.clear();
  for (const std::string& warning : loaded.warnings) {
    DILOCO_LOG(WARNING) << warning;
  }
  return std::move(loaded.config);
}

nlohmann::json LastMessage(const absl::StatusOr<DaemonEnd>& end) {
  if (!end.ok()) {
    return {{"op", "error"},
            {"message", std::string(end.status().message())},
            {"temporary", MayPass(end.status())},
            {"exit_code", ExitCodeFor(ExitingProgram::kWorker, end.status())},
            {"cause", static_cast<int>(CauseOf(end.status()))}};
  }
  return {{"op", "end"},
          {"finished", *end == DaemonEnd::kRunFinished},
          {"idle", *end == DaemonEnd::kLeftIdle}};
}

absl::StatusOr<DaemonEnd> SendPlan(PythonClient& client,
                                   const nlohmann::json& hello) {
  ASSIGN_OR_RETURN(WorkerConfig config, ConfigOf(hello));
  if (const std::string name = hello.value("attachment", ""); !name.empty()) {
    RETURN_IF_ERROR(SendConstants(client.link, config, name));
    return DaemonEnd::kLeft;
  }
  if (hello.contains("trainer")) {
    RETURN_IF_ERROR(hello.contains("wants_settings")
                        ? SendMachineSettings(client.link, config)
                        : SendArchitecture(client.link, config));
    return DaemonEnd::kLeft;
  }
  const auto plan = FetchRunFile(config, kPlanAttachment);
  if (ShutdownRequested()) return DaemonEnd::kLeft;
  if (!plan.ok()) {
    return HandleScratchFailure(plan.status(), config.scratch,
                                HasDefaultScratch(hello));
  }
  RETURN_IF_ERROR(client.link.Send({{"op", "plan"}, {"text", *plan}}));
  return DaemonEnd::kLeft;
}

absl::StatusOr<DaemonEnd> Serve(PythonClient& client, Site& site,
                                Farewell& farewell, int memory) {
  ASSIGN_OR_RETURN(const nlohmann::json hello, client.link.Receive());
  if (hello.contains("wants_plan") || hello.contains("wants_settings"))
    return SendPlan(client, hello);
  RETURN_IF_ERROR(client.link.MapWindow(memory));
  client.is_transformers = hello.contains("trainer");
  hello.at("rank").get_to(client.rank);
  hello.at("ranks").get_to(client.ranks);
  hello.at("dtypes").get_to(client.dtypes);
  hello.at("hidden").get_to(client.hidden);
  if (client.rank != 0) site.Follow(hello);
  ASSIGN_OR_RETURN(WorkerConfig config, ConfigOf(hello));
  RETURN_IF_ERROR(site.Lead(hello, config.scratch, config.island.timeout));
  EndWhenDrainIsOver(config, [&site, &farewell](int code) {
    farewell.Set(LastMessage(DaemonEnd::kLeft));
    site.Exit();
    std::_Exit(code);
  });
  AgentOptions options;
  options.ranks = client.ranks;
  options.share_holders = site.share_holders();
  options.take_over = hello.value("take_over", false);
  options.data_digest = hello.value("data_digest", "");
  options.tensors = hello.at("tensors").dump();
  // The daemon completes the worker's name before it makes a trainer.
  options.make_trainer =
      std::bind_front(&Site::MakeTrainer, &site, std::cref(config.name));
  // The agent destroys its hook, and so the loan, before its port.
  auto lend = [&farewell,
               loan = std::shared_ptr<void>()](AgentSession& session) mutable {
    if (loan == nullptr) loan = farewell.Borrow(session);
  };
  if (client.is_transformers) {
    options.between_steps = [lend](AgentSession& session, uint64_t,
                                   bool) mutable {
      lend(session);
      return absl::OkStatus();
    };
    return RunTransformersSite(config, std::move(options));
  }
  options.end_on_global_model = true;
  options.open_data = [] { return std::make_unique<PythonData>(); };
  options.may_step = [&client] { return client.in_loop; };
  GlobalModel global_model(client, site);
  options.between_steps = [&global_model, lend](AgentSession& session,
                                                uint64_t position,
                                                bool finished) mutable {
    lend(session);
    return global_model.Announce(session, position, finished);
  };
  absl::StatusOr<DaemonEnd> end = RunDaemon(config, std::move(options));
  if (!end.ok()) {
    return HandleScratchFailure(end.status(), config.scratch,
                                HasDefaultScratch(hello));
  }
  if (*end == DaemonEnd::kRunFinished) {
    RemoveIdentity(FileSystem::Posix(), config.scratch).IgnoreError();
  }
  return end;
}

// Returns -1 if the package has passed none.
int PulseSocket() {
  const char* const text = std::getenv("DILOCO_PULSE_FD");
  int socket = -1;
  return text != nullptr && absl::SimpleAtoi(text, &socket) ? socket : -1;
}

int RunBridge(int socket, int memory) {
  SetLogFormat("json").IgnoreError();
  SetLogComponent("worker");
  if (!Env("DILOCO_BRIDGE_DEBUG").empty()) SetLogLevel(LogLevel::kDebug);
  HandleWorkerSignals();
  // Detached threads use these until the process exits.
  static auto* const client = new PythonClient{ClientLink(socket)};
  static auto* const farewell = new Farewell(socket);
  static auto* const watch = new RankWatch(PulseSocket());
  static auto* const site = new Site(*client, *watch, [] { farewell->Send(); });
  WatchClient(socket, [] { site->Fail(watch->WhyGone()); });
  const absl::StatusOr<DaemonEnd> end =
      Serve(*client, *site, *farewell, memory);
  farewell->Set(LastMessage(end));
  site->Exit();
  farewell->Send();
  return end.ok() ? EXIT_SUCCESS : EXIT_FAILURE;
}

}  // namespace
}  // namespace diloco

int main(int argc, char** argv) {
  diloco::PrepareProcess();
  diloco::ExitIfOpenSslIsUnusable();
  int socket = 0;
  int memory = 0;
  if (argc != 3 || !absl::SimpleAtoi(argv[1], &socket) ||
      !absl::SimpleAtoi(argv[2], &memory)) {
    std::fprintf(stderr,
                 "diloco-bridge %s is started by diloco.Worker in Python; see "
                 "docs/python.md\n",
                 diloco::BuildVersion());
    return 2;
  }
  try {
    return diloco::RunBridge(socket, memory);
  } catch (const nlohmann::json::exception& error) {
    std::fprintf(stderr, "the Python package is from another build: %s\n",
                 error.what());
    return 1;
  }
}
