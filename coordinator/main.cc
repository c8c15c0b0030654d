// diloco-coordinator: the daemon of one run.

#include <malloc.h>

#include <csignal>
#include <cstdio>
#include <cstring>
#include <memory>
#include <string>
#include <utility>

#include "absl/time/clock.h"
#include "common/base/environment.h"
#include "common/base/exit_codes.h"
#include "common/base/failing_jobs.h"
#include "common/base/log_output.h"
#include "common/base/logging.h"
#include "common/base/notify_ready.h"
#include "common/base/periodic_task.h"
#include "common/base/process.h"
#include "common/base/shutdown.h"
#include "common/base/version.h"
#include "common/flags/command_line.h"
#include "common/flags/help.h"
#include "common/io/disk_watch.h"
#include "common/io/openssl_check.h"
#include "common/security/http_proxy.h"
#include "coordinator/process/aggregator_process.h"
#include "coordinator/process/store_session.h"
#include "coordinator/server.h"

namespace {

std::string Usage() {
  return diloco::HelpHeading(
             "diloco-coordinator --config FILE [flags]",
             "Coordinate one run: keep the global model, open "
             "rounds and aggregate the\n"
             "workers' updates. Stop it with SIGTERM or "
             "Ctrl-C. It resumes on restart.\n"
             "With --aggregator, give --coordinator instead of --config.") +
         diloco::HelpSection(
             "flags",
             {{"--config FILE", "run file (see deploy/examples/run.yaml)"},
              {"--accept", "apply edits of the run file to an existing run"},
              {"--standby", "with a store: take over when the leader fails"},
              {"--aggregator",
               "with a store: only validate and aggregate updates"},
              {"--coordinator ADDR", "HOST:PORT that an aggregator works for"},
              {"--name NAME", "name of an aggregator (default: the host name)"},
              {"--credentials DIR",
               "where an aggregator keeps its certificate"},
              {"--log-level LEVEL", "debug, info (default), warning or error"},
              {"--log-format NAME",
               "text (default), or json for one object per line"},
              {"--version", "print the version"},
              {"--help", "show this help"}}) +
         diloco::HelpSection("exit codes",
                             {{"0", "stopped on request"},
                              {"1", "failed; the message says why"},
                              {"2", "wrong usage, or a bad run file"},
                              {"3", "an aggregator was refused"},
                              {"75",
                               "temporary: full disk, or hub or store "
                               "unavailable; try again"}});
}

int Fail(const std::string& text) {
  diloco::PrintStartupError(text);
  return diloco::kExitUsage;
}

// A full disk or an unavailable hub is worth another start. A stop signal ends
// the wait for either.
int ExitCodeOfStart(const absl::Status& failure, int otherwise) {
  using namespace diloco;
  const int code = ExitCodeFor(ExitingProgram::kCoordinator, failure);
  if (code == kExitFailed) return otherwise;
  return code == kExitTemporary && ShutdownRequested() ? kExitOk : code;
}

int CannotStart(const absl::Status& failure) {
  DILOCO_LOG(ERROR) << "cannot start: " << failure.message();
  return ExitCodeOfStart(failure, 1);
}

int Aggregate(diloco::AggregatorFlags flags, const std::string& config_path) {
  using namespace diloco;
  SetLogComponent("aggregator");
  InstallShutdownHandler();
  if (flags.coordinator.empty() && !config_path.empty()) {
    const auto section = ReadStoreSection(FileSystem::Posix(), config_path);
    if (!section.ok()) return Fail(std::string(section.status().message()));
    flags.coordinator = section->control;
  }
  absl::Status status = UseProxy(Env(kProxyVariable));
  if (status.ok()) status = RunAggregator(flags);
  if (absl::IsInvalidArgument(status))
    return Fail("diloco-coordinator: " + std::string(status.message()));
  if (!status.ok()) {
    DILOCO_LOG(ERROR) << "cannot continue: " << status.message();
    return ExitCodeFor(ExitingProgram::kAggregator, status);
  }
  DILOCO_LOG(INFO) << "stopped";
  return 0;
}

int Coordinate(const std::string& config_path, bool accept, bool standby) {
  using namespace diloco;
  SetLogComponent("coordinator");
  InstallShutdownHandler();
  FileSystem* const fs = FileSystem::Posix();
  WatchJobs();
  const PeriodicTask watchdog(absl::Seconds(1), [stalled = false]() mutable {
    const std::string stall = DiskStall();
    const bool known = std::exchange(stalled, !stall.empty());
    if (!stalled) return NotifyAlive();
    if (known) return;
    // The stall may be in the start, and systemd's watchdog runs only after
    // that.
    NotifyReady();
    DILOCO_LOG(WARNING) << stall;
  });
  std::unique_ptr<StoreRun> store;
  // Loading the run file reports the same errors, and more.
  if (const auto section = ReadStoreSection(fs, config_path);
      section.ok() && !section->store.url.empty()) {
    if (const absl::Status proxy = UseProxy(Env(kProxyVariable)); !proxy.ok())
      return Fail("diloco-coordinator: " + std::string(proxy.message()));
    auto fetched = FetchStoreRun(*section);
    if (!fetched.ok()) return CannotStart(fetched.status());
    store = *std::move(fetched);
  }
  absl::StatusOr<LoadedRun> loaded = LoadRunConfig(fs, config_path);
  if (loaded.ok())
    WatchDisk(loaded->config.state.dir, loaded->config.store.takeover_after);
  if (loaded.ok() && store != nullptr) {
    const absl::Status leads =
        WaitToLead(*store, loaded->config, {config_path, accept, standby});
    if (absl::IsCancelled(leads)) return 0;
    if (!leads.ok()) return CannotStart(leads);
    // The run and its file may both have changed meanwhile.
    loaded = LoadRunConfig(fs, config_path);
  }
  if (!loaded.ok()) {
    PrintStartupError(loaded.status().message());
    return ExitCodeOfStart(loaded.status(), kExitUsage);
  }
  if (store == nullptr && (standby || !loaded->config.store.url.empty()))
    return Fail(
        "diloco-coordinator: --standby needs store.url in the run file");
  for (const std::string& warning : loaded->warnings) {
    DILOCO_LOG(WARNING) << warning;
  }
  auto server = CoordinatorServer::Start(loaded->config, accept, store.get());
  if (!server.ok()) return CannotStart(server.status());
  NotifyReady();
  while (!WaitForShutdown(absl::Hours(1))) {
  }
  // Every caller is refused by now; for so long, that all of them hear why.
  if ((*server)->superseded()) absl::SleepFor(absl::Seconds(3));
  (*server)->Shutdown(absl::Seconds(10));
  DILOCO_LOG(INFO) << "stopped";
  return (*server)->superseded() ? ExitCodeOfDamage() : 0;
}

}  // namespace

int main(int argc, char** argv) {
  using namespace diloco;
  // The memory bound counts what malloc keeps: few arenas, and large buffers go
  // back to the system at once.
  mallopt(M_ARENA_MAX, 2);
  // Chunks of 1 MiB are reused, though: new pages for each would cost more than
  // the copy.
  mallopt(M_MMAP_THRESHOLD, 2 << 20);
  mallopt(M_TRIM_THRESHOLD, 4 << 20);
  (void)std::signal(SIGHUP, SIG_IGN);  // A run outlives its terminal.
  PrepareProcess();
  ExitIfOpenSslIsUnusable();
  for (int i = 1; i < argc; ++i) {
    const std::string flag = argv[i];
    if (flag == "--help" || flag == "-h") {
      std::fputs(Usage().c_str(), stdout);
      return 0;
    }
    if (flag == "--version" || (i == 1 && flag == "version")) {
      std::printf("diloco-coordinator %s\n", BuildVersion());
      return 0;
    }
  }
  auto line = ParseCommandLine({{"config", FlagArity::kOne},
                                {"accept", FlagArity::kNone},
                                {"standby", FlagArity::kNone},
                                {"aggregator", FlagArity::kNone},
                                {"coordinator", FlagArity::kOne},
                                {"name", FlagArity::kOne},
                                {"credentials", FlagArity::kOne},
                                {"log-level", FlagArity::kOne},
                                {"log-format", FlagArity::kOne},
                                {"version", FlagArity::kNone},
                                {"help", FlagArity::kNone}},
                               {argv + 1, argv + argc}, Positionals::kRefused);
  if (!line.ok()) {
    return Fail("diloco-coordinator: " + std::string(line.status().message()) +
                " See diloco-coordinator --help");
  }
  const auto text_of = [&line](const char* flag) {
    return line->flags.contains(flag) ? line->flags[flag].back() : "";
  };
  const std::string config_path = text_of("config");
  for (const std::string& value : line->flags["log-format"]) {
    if (const absl::Status set = SetLogFormat(value); !set.ok()) {
      return Fail("diloco-coordinator: " + std::string(set.message()));
    }
  }
  for (const std::string& value : line->flags["log-level"]) {
    if (LogLevel level; ParseLogLevel(value, &level)) {
      SetLogLevel(level);
    } else {
      return Fail("diloco-coordinator: --log-level " + value +
                  ": one of debug, info, warning, error");
    }
  }
  const AggregatorFlags aggregator = {text_of("coordinator"), text_of("name"),
                                      text_of("credentials")};
  const bool standby = line->flags.contains("standby");
  if (line->flags.contains("aggregator")) {
    if (standby)
      return Fail(
          "diloco-coordinator: choose one of --aggregator and --standby");
    return Aggregate(aggregator, config_path);
  }
  if (!(aggregator.coordinator + aggregator.name + aggregator.credentials)
           .empty())
    return Fail(
        "diloco-coordinator: --coordinator, --name and --credentials need "
        "--aggregator");
  if (config_path.empty()) {
    return Fail("diloco-coordinator: --config FILE is missing\n\n" + Usage());
  }
  return Coordinate(config_path, line->flags.contains("accept"), standby);
}
