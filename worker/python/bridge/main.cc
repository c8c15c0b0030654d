// diloco-bridge: the worker process that the Python package starts.

#include <cstdio>
#include <functional>
#include <memory>
#include <string>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "common/base/log_output.h"
#include "common/base/logging.h"
#include "common/base/process.h"
#include "common/base/status_macros.h"
#include "common/base/version.h"
#include "common/io/openssl_check.h"
#include "common/model/named_tensors.h"
#include "worker/daemon.h"
#include "worker/python/bridge/global_model.h"
#include "worker/python/bridge/python_replica.h"
#include "worker/sync/trainer.h"
#include "worker/update/identity.h"

namespace diloco {
namespace {

// The data stays in Python, so a batch is only a size.
class PythonData final : public BatchSource {
 public:
  explicit PythonData(std::string tensors) : tensors_(std::move(tensors)) {}

  uint64_t tokens() const override { return 0; }
  uint32_t max_token() const override { return 0; }
  std::string Describe() const override { return "from the Python loop"; }
  absl::Status Prepare(const RunSettings& settings,
                       const std::vector<uint32_t>&) override {
    // An older coordinator admits any worker.
    return CheckWorkerTensors(settings.model, tensors_);
  }
  absl::StatusOr<Batch> Read(uint64_t, int64_t windows) override {
    Batch batch;
    batch.windows = windows;
    return batch;
  }

 private:
  const std::string tensors_;
};

absl::StatusOr<WorkerConfig> ConfigOf(const nlohmann::json& hello) {
  KeyFlag keys[] = {{"coordinator", false, ""},
                    {"proxy", false, ""},
                    {"name", false, ""},
                    {"scratch", true, ""},
                    {"connect_timeout", false, ""},
                    {"idle_timeout", false, ""},
                    {"drain_timeout", false, ""}};
  for (KeyFlag& key : keys) key.value = hello.value(key.name, "");
  ASSIGN_OR_RETURN(
      LoadedWorker loaded,
      LoadWorkerConfig(FileSystem::Posix(), hello.value("config", ""),
                       OverridesOf(keys)));
  for (const std::string& warning : loaded.warnings) {
    DILOCO_LOG(WARNING) << warning;
  }
  return std::move(loaded.config);
}

absl::StatusOr<DaemonEnd> Serve(PythonClient& client, int memory) {
  ASSIGN_OR_RETURN(const nlohmann::json hello, client.link.Receive());
  RETURN_IF_ERROR(client.link.MapWindow(memory));
  ASSIGN_OR_RETURN(WorkerConfig config, ConfigOf(hello));
  EndWhenDrainIsOver(config);
  hello.at("dtypes").get_to(client.dtypes);
  hello.at("hidden").get_to(client.hidden);
  AgentOptions options;
  options.end_on_global_model = true;
  options.ranks = hello.value("ranks", 0u);
  options.take_over = hello.value("take_over", false);
  options.tensors = hello.at("tensors").dump();
  options.open_data = [tensors = options.tensors] {
    return std::make_unique<PythonData>(tensors);
  };
  options.make_trainer = [&client](const RunSettings& settings,
                                   const Layout& layout) {
    client.flatten = !settings.flatten          ? "off"
                     : settings.flatten_by_role ? "by_role"
                                                : "by_name";
    return std::make_unique<Trainer>(
        layout,
        std::make_unique<PythonReplica>(client, layout, settings.codec_up));
  };
  options.may_step = [&client] { return client.in_loop; };
  GlobalModel global_model(client);
  options.between_steps =
      std::bind_front(&GlobalModel::Announce, &global_model);
  absl::StatusOr<DaemonEnd> end = RunDaemon(config, std::move(options));
  // Most scripts never name the directory, and use it for one run after
  // another.
  if (absl::StrContains(end.status().message(), "`scratch`")) {
    return absl::Status(
        end.status().code(),
        absl::StrCat(end.status().message(),
                     ". In Python, pass scratch= or remove ", config.scratch));
  }
  if (end.ok() && *end == DaemonEnd::kRunFinished) {
    RemoveIdentity(FileSystem::Posix(), config.scratch).IgnoreError();
  }
  return end;
}

int RunBridge(int socket, int memory) {
  SetLogFormat("json").IgnoreError();
  SetLogComponent("worker");
  HandleWorkerSignals();
  WatchClient(socket);
  PythonClient client{ClientLink(socket)};
  const absl::StatusOr<DaemonEnd> end = Serve(client, memory);
  if (!end.ok()) {
    client.link
        .Send(
            {{"op", "error"}, {"message", std::string(end.status().message())}})
        .IgnoreError();
    return 1;
  }
  client.link
      .Send({{"op", "end"},
             {"finished", *end == DaemonEnd::kRunFinished},
             {"idle", *end == DaemonEnd::kLeftIdle}})
      .IgnoreError();
  return 0;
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
