// diloco-coordinator: the daemon of one run.

#include <malloc.h>

#include <csignal>
#include <cstdio>
#include <cstring>
#include <memory>
#include <string>
#include <utility>
#include <vector>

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
#include "common/base/utf8.h"
#include "common/base/version.h"
#include "common/flags/arguments.h"
#include "common/io/disk_watch.h"
#include "common/io/openssl_check.h"
#include "common/security/http_proxy.h"
#include "coordinator/process/aggregator_process.h"
#include "coordinator/process/private_run.h"
#include "coordinator/process/store_session.h"
#include "coordinator/server.h"
#include "coordinator/serving_plan.h"

namespace {

constexpr char kFooter[] =
    R"(Stop it with SIGTERM or Ctrl-C. It resumes on restart.
With --aggregator, give --coordinator instead of --config.

exit codes:
  0   stopped on request
  1   failed; the message says why
  2   wrong usage, or a bad run file
  3   an aggregator was refused
  75  temporary: full disk, or hub or store unavailable; try again
)";

struct DaemonArguments {
  std::string config;
  bool accept = false;
  bool standby = false;
  bool new_ca = false;
  bool aggregate = false;
  diloco::AggregatorFlags aggregator;
  std::string log_level = "info";
  std::string log_format = "text";
};

void DeclareFlags(CLI::App& app, DaemonArguments& a) {
  const auto add_text = [&app](const char* name, const char* type,
                               std::string& value, const char* help) {
    return app.add_option(name, value, help)->type_name(type)->take_last();
  };
  const auto add_switch = [&app](const char* name, bool& value,
                                 const char* help) {
    return app.add_flag(name, value, help)->check(diloco::TakesNoValue);
  };
  add_text("--config", "FILE", a.config,
           "run file (see deploy/examples/run.yaml)");
  add_switch("--accept", a.accept,
             "apply edits of the run file to an existing run");
  CLI::Option* const standby = add_switch(
      "--standby", a.standby, "with a store: take over when the leader fails");
  CLI::Option* const aggregator =
      add_switch("--aggregator", a.aggregate,
                 "with a store: only validate and aggregate updates");
  aggregator->excludes(standby);
  add_switch("--new-ca", a.new_ca,
             "replace the CA if the run's recovery key is lost");
  add_text("--coordinator", "ADDR", a.aggregator.coordinator,
           "HOST:PORT that an aggregator works for");
  add_text("--name", "NAME", a.aggregator.name,
           "name of an aggregator (default: the host name)");
  add_text("--credentials", "DIR", a.aggregator.credentials,
           "where an aggregator keeps its certificate");
  add_text("--log-level", "LEVEL", a.log_level,
           "debug, info (default), warning or error");
  add_text("--log-format", "NAME", a.log_format,
           "text (default), or json for one object per line");
  app.set_version_flag(
      "--version", std::string("diloco-coordinator ") + diloco::BuildVersion(),
      "print the version");
  app.footer(kFooter);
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

int Coordinate(const std::string& config_path, bool accept, bool standby,
               bool new_ca) {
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
  if (loaded.ok()) {
    WatchDisk(loaded->config.state.dir, loaded->config.store.takeover_after);
    MakeRunPrivate(loaded->config);
  }
  if (loaded.ok() && store != nullptr) {
    // A process that could not serve must not claim the run, or stand by for
    // it.
    if (const absl::Status keys = UnlockKeys(loaded->config);
        !keys.ok() && !(new_ca && absl::IsFailedPrecondition(keys)))
      return CannotStart(keys);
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
  if (const absl::Status keys = UnlockKeys(loaded->config, new_ca); !keys.ok())
    return CannotStart(keys);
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
  std::vector<std::string> args(argv + 1, argv + argc);
  if (!args.empty() && args[0] == "version") args[0] = "--version";
  DaemonArguments a;
  CLI::App app(
      "Coordinate one run: keep the global model, open rounds and aggregate "
      "updates.",
      "diloco-coordinator");
  DeclareFlags(app, a);
  const absl::StatusOr<std::string> reply = ParseArguments(app, args);
  // The format also applies to the errors below.
  const absl::Status format = SetLogFormat(a.log_format);
  for (const absl::Status& status : {reply.status(), format}) {
    if (status.ok()) continue;
    return Fail("diloco-coordinator: " + std::string(status.message()));
  }
  if (!reply->empty()) {
    std::fputs(reply->c_str(), stdout);
    return 0;
  }
  LogLevel level;
  if (!ParseLogLevel(a.log_level, &level)) {
    return Fail("diloco-coordinator: --log-level " + Printable(a.log_level) +
                ": one of debug, info, warning, error");
  }
  SetLogLevel(level);
  if (a.aggregate) return Aggregate(a.aggregator, a.config);
  // An empty value, as from an unset variable, counts as none.
  if (!(a.aggregator.coordinator + a.aggregator.name + a.aggregator.credentials)
           .empty()) {
    return Fail(
        "diloco-coordinator: --coordinator, --name and --credentials need "
        "--aggregator");
  }
  if (a.config.empty()) {
    return Fail("diloco-coordinator: --config FILE is missing\n\n" +
                HelpText(app));
  }
  if (a.new_ca && a.standby)
    return Fail("diloco-coordinator: a standby cannot use --new-ca");
  return Coordinate(a.config, a.accept, a.standby, a.new_ca);
}
