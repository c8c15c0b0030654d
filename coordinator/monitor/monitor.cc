#include "coordinator/monitor/monitor.h"

#include <algorithm>
#include <future>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/failing_jobs.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/io/disk_watch.h"
#include "coordinator/web/page.h"

namespace diloco {
namespace {

constexpr absl::Duration kPollEvery = absl::Milliseconds(250);
// A crash loses the timeline since the last save, so a small file is saved
// more often than a large one.
constexpr absl::Duration kSaveSoonest = absl::Seconds(2);
constexpr absl::Duration kSaveLatest = absl::Seconds(30);
constexpr size_t kSavedBytesPerSecond = 4096;
// The sequencer does not answer while its disk is full or stuck.
constexpr absl::Duration kAnswerWithin = absl::Seconds(2);
constexpr absl::Duration kJournalRetry = absl::Minutes(1);

template <typename T, typename Call>
absl::StatusOr<T> AwaitAnswer(Call call) {
  const auto promise = std::make_shared<std::promise<absl::StatusOr<T>>>();
  std::future<absl::StatusOr<T>> answer = promise->get_future();
  call([promise](absl::StatusOr<T> value) {
    promise->set_value(std::move(value));
  });
  if (answer.wait_for(absl::ToChronoSeconds(kAnswerWithin)) !=
      std::future_status::ready) {
    return absl::DeadlineExceededError("the sequencer is busy");
  }
  return answer.get();
}

absl::StatusOr<StatusReport> AskStatus(Coordinator* coordinator) {
  return AwaitAnswer<StatusReport>([&](Done<StatusReport> done) {
    coordinator->GetStatus(std::move(done));
  });
}

absl::StatusOr<EventsOutcome> AskEvents(Coordinator* coordinator,
                                        uint64_t after) {
  return AwaitAnswer<EventsOutcome>([&](Done<EventsOutcome> done) {
    coordinator->GetEvents(after, absl::ZeroDuration(), std::move(done));
  });
}

HttpResponse JsonResponse(const nlohmann::json& json) {
  return {200, "application/json", DumpJson(json)};
}

}  // namespace

RunMonitor::RunMonitor(MetricsRegistry* registry) {
  registry->AddCollector([this] {
    if (const auto run = snapshot()) return SnapshotMetrics(*run);
    std::vector<CollectedMetric> declared = SnapshotMetrics({});
    for (CollectedMetric& metric : declared) metric.samples.clear();
    return declared;
  });
}

void RunMonitor::Start(Coordinator* coordinator) {
  coordinator_ = coordinator;
  const CoordinatorOptions& options = coordinator->options();
  meter_ = std::make_unique<RunMeter>(
      ReportedLayout(options.policy, options.layout));
  thread_ = std::thread([this] { Loop(); });
}

void RunMonitor::Stop() {
  {
    MutexLock lock(&mu_);
    stopping_ = true;
    wake_.Signal();
  }
  if (thread_.joinable()) thread_.join();
}

bool RunMonitor::Sleep(absl::Duration duration) {
  MutexLock lock(&mu_);
  if (!stopping_) wake_.WaitFor(&mu_, duration);
  return !stopping_;
}

void RunMonitor::Loop() {
  const CoordinatorOptions& options = coordinator_->options();
  {
    MutexLock lock(&saved_mu_);
    saved_ = LoadHistory(options.fs, options.state_dir);
  }
  Instant save_at = options.clock->Now() + kSaveSoonest;
  bool end_saved = false;
  do {
    Poll();
    const std::shared_ptr<const RunSnapshot> run = snapshot();
    const bool ended =
        run != nullptr && run->status.phase == RunPhase::kFinished;
    if (ended ? !end_saved : options.clock->Now() >= save_at) {
      const absl::Duration pause = absl::Seconds(Save() / kSavedBytesPerSecond);
      save_at =
          options.clock->Now() + std::clamp(pause, kSaveSoonest, kSaveLatest);
    }
    end_saved = ended;
  } while (Sleep(kPollEvery));
  Poll();
  Save();
}

void RunMonitor::Poll() {
  absl::StatusOr<StatusReport> status = AskStatus(coordinator_);
  if (!status.ok()) return PublishUnanswered();
  last_status_ = *status;
  const absl::StatusOr<bool> followed = FollowEvents(*status);
  Publish(*std::move(status));
  if (followed.ok() && !*followed) ReadJournal();
}

void RunMonitor::PublishUnanswered() {
  if (!last_status_.has_value()) return;
  StatusReport status = *last_status_;
  status.not_ready = coordinator_->NotReady();
  if (status.not_ready.empty()) {
    status.not_ready =
        "the coordinator is not processing requests; check its disk and load";
  }
  Publish(std::move(status));
}

absl::StatusOr<bool> RunMonitor::FollowEvents(const StatusReport& status) {
  EventsOutcome page;
  while (true) {
    uint64_t sequence = 0;
    {
      MutexLock lock(&saved_mu_);
      RunHistory& history = saved_.history;
      for (const EventReport& event : page.events) {
        if (event.sequence != history.position() + 1) return false;
        if (event.sequence > status.last_sequence) break;
        const double time = event.wall_time.has_value()
                                ? UnixSeconds(*event.wall_time)
                                : kNotKnown;
        for (const Fact& fact : history.Add(event.fact, time))
          meter_->Add(fact, time);
      }
      sequence = history.position();
      if (sequence >= status.last_sequence) {
        return history.sequence() == status.last_sequence &&
               history.lineage() == ToHex(status.fencing.lineage);
      }
    }
    ASSIGN_OR_RETURN(page, AskEvents(coordinator_, sequence));
    if (page.events.empty()) return false;
  }
}

void RunMonitor::ReadJournal() {
  const CoordinatorOptions& options = coordinator_->options();
  Instant published_at = options.clock->Now();
  if (published_at < next_journal_read_) return;
  // A long journal takes a while, during which the status must stay live.
  const auto keep_going = [&] {
    if (options.clock->Now() - published_at < kPollEvery) return true;
    if (auto status = AskStatus(coordinator_); status.ok()) {
      Publish(*std::move(status));
    }
    published_at = options.clock->Now();
    return Sleep(absl::ZeroDuration());
  };
  RunHistory history = CopyHistory();
  const absl::Status read =
      CatchUpWithJournal(options.fs, options.state_dir, history, keep_going);
  NoteJob("read the journal for the status page", read);
  if (!read.ok() && !absl::IsCancelled(read)) {
    next_journal_read_ = options.clock->Now() + kJournalRetry;
    DILOCO_LOG(WARNING)
        << "failed to read the journal for the status page error=\""
        << read.message() << "\"";
  }
  MutexLock lock(&saved_mu_);
  saved_.history = std::move(history);
}

void RunMonitor::Publish(StatusReport status) {
  const CoordinatorOptions& options = coordinator_->options();
  auto run = std::make_shared<RunSnapshot>();
  {
    MutexLock lock(&saved_mu_);
    *run = meter_->Observe(std::move(status),
                           UnixSeconds(options.clock->WallTime()), saved_);
  }
  if (const auto free = options.fs->FreeBytes(options.state_dir); free.ok()) {
    run->disk_free_bytes = static_cast<double>(*free);
  }
  MutexLock lock(&mu_);
  snapshot_ = std::move(run);
  published_.SignalAll();
}

size_t RunMonitor::Save() {
  const CoordinatorOptions& options = coordinator_->options();
  // A copy, so that a slow disk does not block the page.
  const SavedHistory copy = [this] {
    MutexLock lock(&saved_mu_);
    return saved_;
  }();
  const absl::StatusOr<size_t> saved =
      SaveHistory(options.fs, options.state_dir, copy);
  if (!saved.ok() && !save_failed_) {
    DILOCO_LOG(WARNING) << "failed to save the status page's history; training "
                           "is not affected error=\""
                        << saved.status().message() << "\"";
  }
  // A full disk has a finding of its own.
  if (!absl::IsResourceExhausted(saved.status()))
    NoteJob("save the status page's history", saved.status());
  save_failed_ = !saved.ok();
  return saved.value_or(0);
}

RunHistory RunMonitor::CopyHistory() const {
  MutexLock lock(&saved_mu_);
  return saved_.history;
}

std::shared_ptr<const RunSnapshot> RunMonitor::snapshot() const {
  MutexLock lock(&mu_);
  if (snapshot_ == nullptr || DiskStall(Disks::kAll).empty()) return snapshot_;
  auto stalled = std::make_shared<RunSnapshot>(*snapshot_);
  NoteStall(stalled->status.health);
  return stalled;
}

std::optional<HttpResponse> RunMonitor::Serve(const std::string& path) const {
  if (path == "/") {
    return HttpResponse{200, "text/html; charset=utf-8", StatusPage(),
                        PageSecurityPolicy()};
  }
  if (path == "/api/status") {
    const std::shared_ptr<const RunSnapshot> run = snapshot();
    return JsonResponse(run != nullptr ? SnapshotJson(*run) : nlohmann::json());
  }
  if (path == "/api/history") return JsonResponse(CopyHistory().ToJson());
  for (size_t level = 0; level < Timeline::kBucketSeconds.size(); ++level) {
    if (path != absl::StrCat("/api/timeline/", level)) continue;
    MutexLock lock(&saved_mu_);
    return JsonResponse(saved_.timeline.LevelJson(level));
  }
  return std::nullopt;
}

std::shared_ptr<const RunSnapshot> RunMonitor::FreshSnapshot() {
  MutexLock lock(&mu_);
  // The first of the two may come from a poll that began before this call.
  for (int i = 0; i < 2; ++i) {
    const std::shared_ptr<const RunSnapshot> before = snapshot_;
    wake_.Signal();
    while (snapshot_ == before) {
      if (published_.WaitFor(&mu_, kAnswerWithin)) return snapshot_;
    }
  }
  return snapshot_;
}

absl::StatusOr<std::string> RunMonitor::ReportJson() {
  const std::shared_ptr<const RunSnapshot> run = FreshSnapshot();
  if (run == nullptr || !run->history_complete) {
    return absl::UnavailableError(
        "it is still loading the run's history; try again shortly");
  }
  MutexLock lock(&saved_mu_);
  return ReportData(saved_, SnapshotJson(*run));
}

}  // namespace diloco
