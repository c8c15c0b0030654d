#include "coordinator/server.h"

#include <cmath>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/host_port.h"
#include "common/base/logging.h"
#include "common/base/notify_ready.h"
#include "common/base/quantities.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/hub/hub.h"
#include "common/io/disk_watch.h"
#include "common/io/remove_tree.h"
#include "common/metrics/process_metrics.h"
#include "common/model/tensor_file.h"
#include "common/model/tokenizer_files.h"
#include "common/model/transformers_model.h"
#include "common/rpc/holding_server.h"
#include "coordinator/access/recovery_key.h"
#include "coordinator/config/disk_need.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/config/stored_defaults.h"
#include "coordinator/monitor/webhook.h"
#include "coordinator/process/standby_check.h"
#include "coordinator/process/store_session.h"
#include "coordinator/reach.h"
#include "coordinator/serving_plan.h"
#include "coordinator/start/run_options.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

// Between two looks of a start that waits for disk space.
constexpr absl::Duration kSpaceRetry = absl::Seconds(1);
constexpr absl::Duration kNotifyEvery = absl::Milliseconds(250);
constexpr absl::Duration kSelfCheckEvery = absl::Milliseconds(500);
constexpr absl::Duration kQuickStart = absl::Seconds(1);

// For a new run, whose files have taken nothing of the disk yet.
void WarnOfSmallDisk(const RunConfig& config, const Layout& layout) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string& dir = config.state.dir;
  if (fs->Exists(JoinPath(dir, SegmentName(1)))) return;
  const uint64_t free =
      fs->FreeBytes(fs->Exists(dir) ? dir : DirName(dir)).value_or(UINT64_MAX);
  const uint64_t workers = std::max(1u, config.join.workers());
  const uint64_t rounds = config.train.tokens / config.train.batch_tokens /
                              workers / config.sync.interval +
                          1;
  const DiskNeed need = DiskNeedOf(config, layout, workers, rounds);
  if (free >= need.full + config.keep.free_space) return;
  DILOCO_LOG(WARNING) << absl::StrFormat(
      "%s has %s free. With %d workers the run needs at least %s, and %s to "
      "keep all its history: %s",
      dir, FormatBytes(free), workers,
      FormatBytes(std::min(need.least, need.full + config.keep.free_space)),
      FormatBytes(need.full + config.keep.free_space),
      free < need.least
          ? "it may have to wait for room, so use a larger disk or raise "
            "keep.every"
          : "recent snapshots will be deleted early");
}

absl::StatusOr<std::unique_ptr<AccessControl>> OpenAccess(
    const RunConfig& config, const SecurityConfig& security,
    MetricsRegistry* metrics) {
  if (security.tls == TlsMode::kOff) return nullptr;
  if (security.hosts.empty()) {
    DILOCO_LOG(WARNING)
        << "security.hosts is empty, so tokens work only on this machine; add "
           "the name or address by which workers reach it";
  }
  // The directory may be in use by a tool, or by a coordinator in plain text.
  FileSystem* const fs = FileSystem::Posix();
  std::unique_ptr<FileLock> lock;
  if (const std::string path = JoinPath(config.state.dir, kLockName);
      fs->Exists(path)) {
    ASSIGN_OR_RETURN(lock, fs->Lock(path));
  }
  ASSIGN_OR_RETURN(auto access, AccessControl::Open(security, config.state.dir,
                                                    Clock::Real(), metrics));
  RETURN_IF_ERROR(EncryptKeys(config.state.dir));
  RETURN_IF_ERROR(access->SetListenAddress(config.listen.control));
  return access;
}

// Stores what a successor needs, and what a standby compares itself with.
absl::Status InformStandbys(const RunConfig& config,
                            const SecurityConfig& security, StoreRun& store) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string& dir = config.state.dir;
  std::optional<Authority> authority;
  if (security.tls != TlsMode::kOff) {
    ASSIGN_OR_RETURN(authority, AccessControl::Preview(
                                    security, dir, Clock::Real()->WallTime()));
  }
  RETURN_IF_ERROR(
      WriteFileAtomic(fs, JoinPath(dir, kKeepCopy), DescribeKeep(config)));
  RETURN_IF_ERROR(WriteFileAtomic(fs, JoinPath(dir, kReachCopy),
                                  Reach::Of(config, authority).ToText()));
  // A run that has turned TLS off still has its keys.
  RETURN_IF_ERROR(EncryptKeys(dir));
  return store.SaveFiles();
}

// Starts the coordinator on the copies of its inputs, so that the originals may
// vanish while it runs. Existing copies change only after the run file has
// proved to be this run's.
absl::StatusOr<std::unique_ptr<Coordinator>> StartWithSavedInputs(
    const RunConfig& config, CoordinatorOptions options) {
  FileSystem* const fs = options.fs;
  const std::string& dir = config.state.dir;
  const std::string lock_path = JoinPath(dir, kLockName);
  const bool is_new = !HasStarted(fs, dir);
  // Whatever fails here fails again below, and is reported there.
  const bool first = !fs->Exists(RunInputsDir(dir)) &&
                     fs->CreateDirs(dir).ok() && CheckMayGoOn(fs, dir).ok();
  if (first) {
    const auto lock = fs->Lock(lock_path);
    // The saved inputs include the layout of the checkpoint's weights.
    if (lock.ok() && !HasStarted(fs, dir))
      RETURN_IF_ERROR(FetchHubWeights(fs, config.model_dir));
    if (lock.ok() && !fs->Exists(JoinPath(dir, kSettingsFile))) {
      MarkTextDefaults(fs, dir).IgnoreError();
      MarkSiteValidation(fs, config).IgnoreError();
    }
    if (lock.ok() && !is_new) SaveRunInputs(fs, config).IgnoreError();
  }
  // Without the copies, a new run would lack its defaults and attachments, and
  // its backups would lack the tokenizer.
  if (is_new && CheckMayGoOn(fs, dir).ok()) {
    const auto lock = fs->Lock(lock_path);
    const absl::Status saved =
        lock.ok() ? SaveRunInputs(fs, config) : absl::OkStatus();
    if (!saved.ok()) {
      if (first) RemoveTree(fs, RunInputsDir(dir));
      return WithContext(saved, "cannot copy the run's inputs to state.dir");
    }
  }
  // The initial file's attachments exist as files only now.
  options.tokenizer_files.clear();
  for (const std::string& path : ExportFilesOf(fs, config)) {
    options.tokenizer_files.emplace_back(FlatFileName(path),
                                         PreferSavedInput(fs, dir, path));
  }
  options.frozen_json = SavedAttachment(fs, dir, kFrozenAttachment);
  options.plan_json = SavedAttachment(fs, dir, kPlanAttachment);
  if (config.model.transformers)
    options.trainer_json = SavedAttachment(fs, dir, kTrainerAttachment);
  if (!options.eval_shard.empty()) {
    options.eval_shard = PreferSavedInput(fs, dir, options.eval_shard);
  }
  auto coordinator = Coordinator::Start(std::move(options));
  if (coordinator.ok()) {
    if (const absl::Status saved = SaveRunInputs(fs, config); !saved.ok()) {
      DILOCO_LOG(WARNING) << "keep the files that the run file names, because "
                             "copying them failed: "
                          << saved.message();
    }
  } else if (first) {
    const auto lock = fs->Lock(lock_path);
    const bool created = is_new && HasStarted(fs, dir);
    if (lock.ok() && !created) RemoveTree(fs, RunInputsDir(dir));
  }
  return coordinator;
}

}  // namespace

absl::StatusOr<std::unique_ptr<CoordinatorServer>> CoordinatorServer::Start(
    const RunConfig& config, bool accept_edits, StoreRun* store) {
  auto server = std::unique_ptr<CoordinatorServer>(new CoordinatorServer);
  ASSIGN_OR_RETURN(CoordinatorOptions options,
                   OptionsOfRun(FileSystem::Posix(), config));
  options.accept_edits = accept_edits;
  if (store != nullptr) {
    options.store = store->leadership.get();
    AddLeadershipMetrics(*options.store, &server->metrics_);
  }
  options.metrics = &server->metrics_;
  options.on_superseded = [superseded = &server->superseded_] {
    *superseded = true;
    RequestShutdown();
  };
  options.wait_for_space = [starting = server.get()](const std::string& why) {
    {
      MutexLock lock(&starting->mu_);
      starting->start_waits_ = why;
    }
    // The wait has no limit, and `systemctl start` must return.
    NotifyReady();
    return !WaitForShutdown(kSpaceRetry);
  };
  RunMonitor* const monitor = &server->monitor_;
  options.report_json = [monitor] { return monitor->ReportJson(); };
  options.seconds_left = [monitor] {
    const auto run = monitor->snapshot();
    return run != nullptr && std::isfinite(run->seconds_left)
               ? run->seconds_left
               : 0;
  };
  options.utilisation = [monitor] {
    const auto run = monitor->snapshot();
    return run != nullptr ? run->utilisation : kNotKnown;
  };
  AddProcessMetrics(&server->metrics_);
  // Before the run is created: a run file that must be corrected would then no
  // longer be that of the state directory.
  ASSIGN_OR_RETURN(const ServingPlan plan,
                   PlanServing(config, config.listen.control));
  if (!config.notify_url.empty()) {
    server->notifier_ = std::make_unique<Notifier>(
        [url = plan.notify_url](const std::string& body) {
          return PostJson(url, body);
        });
  }
  if (store != nullptr) {
    server->self_check_ = std::make_unique<PeriodicTask>(
        kSelfCheckEvery, [self = server.get(), config, store] {
          store->leadership->NoteOwnTrouble(self->OwnTrouble(config));
        });
  }
  if (!config.listen.metrics.empty()) {
    // A long recovery is alive, too.
    ASSIGN_OR_RETURN(
        server->http_,
        MetricsServer::Start(
            config.listen.metrics, &server->metrics_,
            [serving = server.get()] { return serving->NotReady(); },
            [monitor, serving = server.get()](const std::string& path) {
              const auto probe = ServeLeaderProbe(path, serving->NotLeading());
              return probe.has_value() ? probe : monitor->Serve(path);
            },
            config.security.hosts));
  }
  if (store == nullptr) WarnOfSmallDisk(config, options.layout);
  ASSIGN_OR_RETURN(server->access_,
                   OpenAccess(config, plan.security, &server->metrics_));
  AccessControl* const access = server->access_.get();
  if (access != nullptr) {
    options.fencing_key = access->fencing_key();
    options.certificate_expires = [access] { return access->expiry(); };
  }
  {
    const CertifiedKey tls =
        access == nullptr ? CertifiedKey() : access->server();
    const HoldingServer holding(config.listen.control, kQuickStart,
                                access == nullptr ? nullptr : &tls);
    ASSIGN_OR_RETURN(server->coordinator_,
                     StartWithSavedInputs(config, std::move(options)));
  }
  if (store != nullptr) {
    RETURN_IF_ERROR(InformStandbys(config, plan.security, *store));
    if (access != nullptr)
      access->CopyChangesWith(
          [store] { return store->leadership->SaveFiles({kRegistryCopy}); });
  }
  monitor->Start(server->coordinator_.get());
  if (server->notifier_ != nullptr) {
    server->notifying_ = std::make_unique<PeriodicTask>(
        kNotifyEvery, [serving = server.get()] { serving->Notify(); });
  }
  if (access != nullptr) {
    // No round should wait for a worker that can no longer call. A name that is
    // not in the run is NOT_FOUND.
    access->OnRevoked(
        [coordinator = server->coordinator_.get()](const std::string& name) {
          coordinator->Admin(LeaveEvent{name, "its certificate was revoked"},
                             [](const absl::Status&) {});
        });
  }
  ASSIGN_OR_RETURN(server->port_,
                   ControlPort::Open(server->coordinator_.get(),
                                     config.listen.control, access));
  if (const std::string& address = config.listen.control;
      access != nullptr && PortOfAddress(address) == 0) {
    RETURN_IF_ERROR(
        access->SetListenAddress(ReplacePort(address, server->port_->port())));
  }
  server->serving_ = server->coordinator_.get();
  if (config.exports.every > 0) {
    server->exports_ = std::make_unique<Exports>(
        config, server->coordinator_.get(), FileSystem::Posix(), Clock::Real(),
        &server->metrics_);
  }
  std::string metrics = "none";
  if (server->http_ != nullptr) {
    metrics = ReplacePort(config.listen.metrics, server->http_->port());
  }
  DILOCO_LOG(INFO) << "serving run=" << config.run
                   << " control=" << config.listen.control
                   << " port=" << server->port_->port()
                   << " metrics=" << metrics;
  if (server->http_ != nullptr) {
    DILOCO_LOG(INFO) << "status page url=http://" << metrics << "/";
  }
  if (access != nullptr && config.security.tls == TlsMode::kAuto) {
    DILOCO_LOG(INFO) << "to add a site, run `dilococtl invite NAME` in another "
                        "terminal; `dilococtl status` shows the run";
    DILOCO_LOG(INFO) << DescribeRecoveryKey(config.state.dir);
  }
  if (access != nullptr && access->registry()->restored) {
    DILOCO_LOG(INFO) << "the run was restored, so earlier keys and tokens work "
                        "only after `dilococtl confirm`; `dilococtl "
                        "identities` shows who waits";
  }
  return server;
}

void CoordinatorServer::Notify() {
  if (const auto run = monitor_.snapshot())
    notifier_->Observe(run->status, Clock::Real()->Now());
}

std::string CoordinatorServer::NotLeading() const {
  if (std::string stall = DiskStall(); !stall.empty()) return stall;
  if (serving_ == nullptr) return "starting";
  return port_->is_open() ? "" : "the control port is closed";
}

std::string CoordinatorServer::NotReady() const {
  if (const Coordinator* const coordinator = serving_) {
    const std::string trouble = coordinator->NotReady();
    return trouble.empty() ? NotLeading() : trouble;
  }
  MutexLock lock(&mu_);
  return start_waits_.empty() ? NotLeading() : start_waits_;
}

std::string CoordinatorServer::OwnTrouble(const RunConfig& config) const {
  if (serving_ != nullptr) {
    if (!port_->is_open()) return NotLeading();
    if (access_ != nullptr && access_->expiry() < Clock::Real()->WallTime())
      return "the certificate has expired";
  }
  // A failing store also holds up the run, but would hold up a standby as well.
  return NotReady().empty() ? ""
                            : std::string(CheckCacheDisk(config).message());
}

CoordinatorServer::~CoordinatorServer() { Shutdown(absl::ZeroDuration()); }

void CoordinatorServer::Shutdown(absl::Duration grace) {
  self_check_.reset();
  if (port_ != nullptr) port_->Shutdown(grace);
  http_.reset();
  monitor_.Stop();
  if (notifying_ != nullptr) {
    notifying_.reset();
    Notify();  // The run may have finished a moment ago.
  }
  if (exports_ != nullptr) exports_->Stop();
  if (coordinator_ != nullptr) coordinator_->Stop();
  exports_.reset();
}

}  // namespace diloco
