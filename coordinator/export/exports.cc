#include "coordinator/export/exports.h"

#include <sys/resource.h>

#include <algorithm>
#include <filesystem>
#include <functional>
#include <future>
#include <utility>

#include "absl/cleanup/cleanup.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/strip.h"
#include "common/base/command.h"
#include "common/base/failing_jobs.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/periodic_task.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/io/remove_tree.h"
#include "coordinator/export/description.h"
#include "coordinator/export/export_rotation.h"
#include "coordinator/export/paced_file_system.h"
#include "coordinator/export/write_export.h"
#include "coordinator/remote/leadership.h"
#include "coordinator/store/disk_room.h"

namespace diloco {
namespace {

constexpr absl::Duration kEventWait = absl::Minutes(1);
// After an export that failed, or a coordinator that did not answer.
constexpr absl::Duration kRetry = absl::Seconds(30);
constexpr int kNice = 10;                // Rounds go first.
constexpr size_t kMostLogged = 1 << 20;  // Bytes of what a command prints.

// Waits for one of the coordinator's answers; it gives one to every call.
template <typename T>
absl::StatusOr<T> Await(const std::function<void(Done<T>)>& ask) {
  auto answer = std::make_shared<std::promise<absl::StatusOr<T>>>();
  ask([answer](absl::StatusOr<T> value) {
    answer->set_value(std::move(value));
  });
  return answer->get_future().get();
}

}  // namespace

bool IsExportDue(uint64_t every, std::optional<uint64_t> last, uint64_t version,
                 bool finished) {
  if (version == 0 || version == last) return false;
  if (finished || version < last.value_or(0)) return true;
  return version / every > last.value_or(0) / every;
}

std::string ExportName(const std::string& run, uint64_t version) {
  return absl::StrFormat("%s-v%06d", run, version);
}

std::optional<uint64_t> VersionOfExport(const std::string& run,
                                        const std::string& name) {
  absl::string_view digits = name;
  uint64_t version = 0;
  if (!absl::ConsumePrefix(&digits, absl::StrCat(run, "-v")) ||
      !absl::SimpleAtoi(digits, &version) || ExportName(run, version) != name) {
    return std::nullopt;
  }
  return version;
}

Exports::Exports(const RunConfig& config, Coordinator* coordinator,
                 FileSystem* fs, const Clock* clock, MetricsRegistry* metrics)
    : config_(config),
      coordinator_(coordinator),
      fs_(fs),
      clock_(clock),
      written_(metrics->AddCounter("diloco_coordinator_exports_total",
                                   "Periodic model exports, by result.",
                                   {{"result", "written"}})),
      failed_(metrics->AddCounter("diloco_coordinator_exports_total",
                                  "Periodic model exports, by result.",
                                  {{"result", "failed"}})),
      version_(
          metrics->AddGauge("diloco_coordinator_exported_version",
                            "Model version of the latest periodic export.")),
      commands_done_(metrics->AddCounter(
          "diloco_coordinator_export_commands_total",
          "Runs of the export.on_export command, by result.",
          {{"result", "succeeded"}})),
      commands_failed_(metrics->AddCounter(
          "diloco_coordinator_export_commands_total",
          "Runs of the export.on_export command, by result.",
          {{"result", "failed"}})),
      exit_code_(
          metrics->AddGauge("diloco_coordinator_export_command_exit_code",
                            "Exit code of the latest export.on_export command, "
                            "or -1 if it was killed or could not start.")),
      thread_([this] { Loop(); }) {}

Exports::~Exports() {
  Stop();
  thread_.join();
}

void Exports::Stop() {
  stopping_ = true;
  MutexLock lock(&mu_);
  changed_.SignalAll();
}

bool Exports::Sleep(absl::Duration duration) {
  const Instant end = clock_->Now() + duration;
  MutexLock lock(&mu_);
  while (!stopping_ && clock_->Now() < end) {
    changed_.WaitFor(&mu_, end - clock_->Now());
  }
  return !stopping_;
}

absl::Status Exports::SyncAndRest(WritableFile& file) {
  // An eighth of the disk's time fits into the overlap's headroom.
  const Instant began = clock_->Now();
  RETURN_IF_ERROR(file.Sync());
  const auto took = std::min(clock_->Now() - began, absl::Seconds(8));
  const absl::StatusOr<StatusReport> status = Await<StatusReport>(
      [this](auto done) { coordinator_->GetStatus(std::move(done)); });
  if (status.ok() && status->phase == RunPhase::kRunning) Sleep(7 * took);
  return absl::OkStatus();
}

std::optional<uint64_t> Exports::LastExported() const {
  const std::string link = JoinPath(config_.exports.dir, kLatestExport);
  const absl::StatusOr<std::string> path = fs_->FollowLinks(link);
  if (!path.ok() || *path == link || !fs_->Exists(*path)) return std::nullopt;
  return VersionOfExport(config_.run, path->substr(path->rfind('/') + 1));
}

void Exports::Loop() {
  // Of this thread alone, and of the commands that it starts.
  setpriority(PRIO_PROCESS, 0, kNice);
  uint64_t seen = 0;
  // Only once: another run may have its exports here, and its link.
  exported_ = LastExported();
  while (!stopping_) {
    const absl::StatusOr<StatusReport> status = Await<StatusReport>(
        [this](auto done) { coordinator_->GetStatus(std::move(done)); });
    if (!status.ok()) {
      if (!Sleep(kRetry)) return;
      continue;
    }
    seen = std::max(seen, status->last_sequence);
    const uint64_t every =
        config_.exports.every *
        (config_.exports.in_rounds ? status->fragments.size() : 1);
    if (IsExportDue(every, exported_, status->newest.version,
                    status->phase == RunPhase::kFinished)) {
      const absl::Status exported = Export(status->reserved_bytes);
      if (!stopping_) NoteJob("export the model", exported, /*patience=*/1);
      if (!exported.ok()) {
        if (stopping_) {
          DILOCO_LOG(WARNING)
              << "the shutdown interrupted an automatic export, so `latest` is "
                 "an older model until the coordinator restarts run="
              << config_.run << " version=" << status->newest.version;
          return;
        }
        failed_->Increment();
        if (exported.message() != trouble_) {
          trouble_ = std::string(exported.message());
          DILOCO_LOG(ERROR)
              << "the export failed, but the run continues; retrying every "
              << kRetry << " run=" << config_.run << " error=\"" << trouble_
              << "\"";
        }
        if (!Sleep(kRetry)) return;
      }
      continue;  // Versions may have come meanwhile.
    }
    // Until the next version, or the end of the run.
    for (bool news = false; !news && !stopping_;) {
      const absl::StatusOr<EventsOutcome> events =
          Await<EventsOutcome>([&, this](auto done) {
            coordinator_->GetEvents(seen, kEventWait, std::move(done));
          });
      if (!events.ok()) break;
      for (const EventReport& event : events->events) {
        seen = std::max(seen, event.sequence);
        news = news || event.status.has_value();
      }
    }
  }
}

absl::Status Exports::Export(uint64_t reserved_bytes) {
  const Instant began = clock_->Now();
  const std::string& dir = config_.exports.dir;
  const std::string partial =
      JoinPath(dir, absl::StrCat(".", config_.run, ".partial"));
  uint64_t version = 0;
  const absl::Status written = Write(partial, reserved_bytes, &version);
  RemoveTree(fs_, partial);
  RETURN_IF_ERROR(written);
  exported_ = version;
  trouble_.clear();
  written_->Increment();
  version_->Set(static_cast<double>(version));
  const std::string path = JoinPath(dir, ExportName(config_.run, version));
  DILOCO_LOG(INFO) << "exported run=" << config_.run << " version=" << version
                   << " dir=" << path << " seconds="
                   << absl::ToDoubleSeconds(clock_->Now() - began);
  if (!config_.exports.command.empty()) RunCommandOn(path, version);
  return absl::OkStatus();
}

absl::Status Exports::Download(const Digest& digest, const std::string& path) {
  const auto locate = [&](uint32_t first) {
    return coordinator_->LocateFile("", digest, first);
  };
  const PeriodicTask renewal(kRenewDownload,
                             [&] { locate(kNoSlice).IgnoreError(); });
  const SliceRoute route = {&coordinator_->options().store->bucket().client(),
                            Threads::Real(),
                            [this](uint64_t) { return !stopping_; }};
  SliceReceiver receiver(fs_, path, digest);
  // Asking for a bad slice again has it repaired.
  absl::Status status = receiver.Receive(route, locate).status();
  if (!absl::IsDataLoss(status)) return status;
  return receiver.Receive(route, locate).status();
}

absl::Status Exports::Write(const std::string& partial, uint64_t reserved_bytes,
                            uint64_t* version) {
  const std::string& dir = config_.exports.dir;
  RemoveTree(fs_, partial);  // Of a process that was killed.
  RETURN_IF_ERROR(fs_->CreateDirs(partial));
  // Its values in fp32, the weights, and the snapshot from a store.
  const uint64_t needed =
      static_cast<uint64_t>(coordinator_->options().layout.elements) *
      ((config_.store.url.empty() ? 1 : 2) * sizeof(float) +
       BytesOf(config_.exports.type));
  const RunRoom room = {config_.state.dir,
                        [reserved_bytes] { return reserved_bytes; }};
  RETURN_IF_ERROR(CheckRoomToWrite(fs_, dir, needed, room, " with export.dir"));
  ASSIGN_OR_RETURN(const VersionSource source,
                   coordinator_->DescribeVersion(std::nullopt));
  const absl::Cleanup end = [&] { coordinator_->EndExport(source); };
  *version = source.facts.version;
  ExportTarget target;
  target.dir = JoinPath(partial, "model");
  target.type = config_.exports.type;
  target.scratch = JoinPath(partial, "theta");
  PacedFileSystem paced(fs_, std::max<uint64_t>(needed / 128, 256 << 10),
                        std::bind_front(&Exports::SyncAndRest, this));
  RETURN_IF_ERROR(WriteExport(
      config_.state.spread && config_.store.url.empty() ? &paced : fs_,
      MakeExportDescription(ExportedRunOf(*coordinator_), source), target,
      [&, this](const std::string& wanted, const Digest& digest,
                uint64_t) -> absl::StatusOr<std::string> {
        // By name, because two chat templates may have the same digest.
        for (const auto& [name, path] :
             coordinator_->options().tokenizer_files) {
          if (name == wanted) return path;
        }
        if (coordinator_->options().store != nullptr) {
          const std::string path = JoinPath(partial, wanted);
          RETURN_IF_ERROR(Download(digest, path));
          return path;
        }
        ASSIGN_OR_RETURN(const ServedFile file, coordinator_->FindFile(digest));
        return file.path;
      },
      stopping_));
  return RotateExports(
      fs_,
      {dir, config_.run, ToHex(coordinator_->fencing().lineage),
       config_.exports.keep},
      target.dir, *version);
}

void Exports::RunCommandOn(const std::string& dir, uint64_t version) {
  const std::string path = std::filesystem::absolute(dir).lexically_normal();
  Command command;
  command.text = config_.exports.command;
  command.arguments = {path};
  command.environment = {{"DILOCO_EXPORT", path},
                         {"DILOCO_RUN", config_.run},
                         {"DILOCO_VERSION", absl::StrCat(version)}};
  command.directory = config_.directory;
  command.limit = config_.exports.time_limit;
  size_t logged = 0;
  command.on_line = [version, &logged](absl::string_view line) {
    if (logged > kMostLogged) return;
    logged += line.size() + 1;
    DILOCO_LOG(INFO) << "on_export version=" << version << ": "
                     << (logged > kMostLogged ? "prints too much; the rest is "
                                                "not logged"
                                              : Printable(line));
  };
  const Instant began = clock_->Now();
  const absl::StatusOr<int> code = RunCommand(command, clock_, stopping_);
  const bool good = code.ok() && *code == 0;
  (good ? commands_done_ : commands_failed_)->Increment();
  if (!stopping_) {
    NoteJob("run export.on_export",
            good || !code.ok()
                ? code.status()
                : absl::UnknownError(absl::StrCat("it exits with ", *code,
                                                  "; the log has its output")),
            /*patience=*/1);
  }
  exit_code_->Set(code.value_or(-1));
  const std::string end = absl::StrCat(
      "on_export ended version=", version, " exit_code=", code.value_or(-1),
      " seconds=", absl::ToDoubleSeconds(clock_->Now() - began),
      code.ok() ? ""
                : absl::StrCat(" error=\"", code.status().message(), "\""));
  if (good) {
    DILOCO_LOG(INFO) << end;
  } else {
    DILOCO_LOG(WARNING) << end;
  }
}

}  // namespace diloco
