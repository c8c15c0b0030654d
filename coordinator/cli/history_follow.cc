#include "coordinator/cli/history_follow.h"

#include <algorithm>
#include <cstdio>
#include <memory>
#include <utility>
#include <vector>

#include "common/base/clock.h"
#include "common/base/logging.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "coordinator/cli/history_export.h"
#include "coordinator/cli/live_event_file.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/history/history_file.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/offline/run_room.h"

namespace diloco {
namespace {

constexpr absl::Duration kDirectoryPoll = absl::Seconds(1);
// A store charges for each request.
constexpr absl::Duration kStorePoll = absl::Seconds(5);
// A long history is polled less often, so that it takes little of a core.
constexpr int kRestPerWork = 20;
// A running coordinator saves its history file within this time.
constexpr absl::Duration kHistoryLag = absl::Seconds(35);
constexpr absl::Duration kLastEvaluationLag = absl::Minutes(10);

struct FollowedRun {
  std::string path;
  std::unique_ptr<RunSource> source = nullptr;
  std::unique_ptr<RunArchive> archive = nullptr;
};

// Reads the new records, or all of them if a restore has replaced the journal.
absl::Status Refresh(FollowedRun& run) {
  if (run.archive != nullptr) {
    if (const StoreRun* store = run.source->store()) {
      RETURN_IF_ERROR(store->mirror->CatchUp());
    }
    if (run.archive->ReadMore().ok()) return absl::OkStatus();
    run.archive.reset();
  }
  ASSIGN_OR_RETURN(run.source, RunSource::Open(run.path, RunSource::kJournal));
  ASSIGN_OR_RETURN(run.archive, RunArchive::ReadAllRounds(FileSystem::Posix(),
                                                          run.source->dir()));
  return absl::OkStatus();
}

// Outlasts an outage of the store, and a directory that is being restored.
absl::Status RefreshPatiently(FollowedRun& run) {
  for (bool warned = false;; warned = true) {
    absl::Status status = Refresh(run);
    if (!absl::IsUnavailable(status) && !absl::IsDeadlineExceeded(status) &&
        !absl::IsNotFound(status)) {
      return status;
    }
    if (!warned) {
      DILOCO_LOG(WARNING) << "cannot read the run; trying again error=\""
                          << status.message() << "\"";
    }
    if (WaitForShutdown(kStorePoll))
      return absl::CancelledError("asked to stop");
  }
}

// Returns how long after the run's end more points may arrive. The time is
// limited, because the coordinator may have been killed.
absl::Duration PatienceAtEnd(const State& state, const RunHistory& timed) {
  // Python workers evaluate the final model after the end, before they leave.
  for (const auto& [name, worker] : state.workers) {
    if (worker.membership == Membership::kActive) return kLastEvaluationLag;
  }
  const bool lacks_throughput =
      !timed.points().empty() &&
      timed.points().back().version < ThetaVersion(state);
  return lacks_throughput ? kHistoryLag : absl::ZeroDuration();
}

absl::Status FollowToEnd(FollowedRun& run, LiveEventFile& file) {
  const Clock& clock = *Clock::Real();
  Instant unfinished_at = clock.Now();
  while (true) {
    const Instant begin = clock.Now();
    const RunArchive& archive = *run.archive;
    const RunHistory timed = LoadHistory(archive.fs(), archive.dir()).history;
    std::vector<ScalarsAtStep> points;
    RETURN_IF_ERROR(ForEachPoint(
        archive, timed, UnixSeconds(clock.WallTime()),
        [&points](const ScalarsAtStep& point) { points.push_back(point); }));
    RETURN_IF_ERROR(file.Show(points));
    if (!archive.state().finished) {
      unfinished_at = begin;
    } else if (begin - unfinished_at >= PatienceAtEnd(archive.state(), timed)) {
      std::printf(
          "the run has finished; if you extend it, run this again to resume\n");
      return absl::OkStatus();
    }
    const absl::Duration rest =
        std::clamp(kRestPerWork * (clock.Now() - begin),
                   run.source->store() != nullptr ? kStorePoll : kDirectoryPoll,
                   kHistoryLag);
    if (WaitForShutdown(rest)) return absl::OkStatus();
    RETURN_IF_ERROR(RefreshPatiently(run));
  }
}

absl::Status OpenAndFollow(const std::string& path,
                           const std::string& log_dir) {
  FileSystem* const fs = FileSystem::Posix();
  FollowedRun run{path};
  RETURN_IF_ERROR(Refresh(run));
  RETURN_IF_ERROR(CheckRoomToWrite(
      fs, log_dir, run.archive->journal().good_bytes, RoomOfRun(*run.archive)));
  RETURN_IF_ERROR(fs->CreateDirs(log_dir));
  const auto lock = fs->Lock(JoinPath(log_dir, ".follow.lock"));
  RETURN_IF_ERROR(WithContext(lock.status(), "cannot follow into " + log_dir));
  const std::string events = EventFilePath(log_dir, *run.archive);
  std::printf("appending to %s\n", Printable(events).c_str());
  std::fflush(stdout);
  LiveEventFile file(fs, events, kThroughputTag);
  return FollowToEnd(run, file);
}

}  // namespace

absl::Status FollowHistory(const std::string& path,
                           const std::string& log_dir) {
  InstallShutdownHandler();
  absl::Status status = OpenAndFollow(path, log_dir);
  if (absl::IsCancelled(status) && ShutdownRequested()) return absl::OkStatus();
  return status;
}

}  // namespace diloco
