#include "coordinator/monitor/run_meter.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include "common/base/median.h"

namespace diloco {
namespace {

// Rates are means over whole rounds: at least this many, and at least this
// long. A shorter window would swing with the phase of the current round.
constexpr int kRateRounds = 3;
constexpr double kRateSeconds = 60;

// Returns the length beyond which a round was an outage, and says nothing of
// the pace. Once most recent rounds are that slow, they are the pace.
double LongestUsualRound(const std::vector<CurvePoint>& points) {
  constexpr size_t kRecentRounds = 5;
  constexpr double kOutageFactor = 5;
  std::vector<double> seconds;
  for (auto point = points.rbegin();
       point != points.rend() && seconds.size() < kRecentRounds; ++point) {
    if (point->fragment == points.back().fragment &&
        !std::isnan(point->seconds))
      seconds.push_back(point->seconds);
  }
  return std::fmax(kRateSeconds, kOutageFactor * LowerMedian(seconds));
}

void MeasurePace(const std::vector<CurvePoint>& points, RunSnapshot& run) {
  if (points.size() < 2) return;
  const CurvePoint& last = points.back();
  run.train_loss = last.train_loss;
  run.norm = last.norm;
  run.last_outer_step = last.time;
  const double longest = LongestUsualRound(points);
  int rounds = 0;
  double seconds = 0;
  double tokens = 0;
  for (auto point = points.rbegin();
       point != points.rend() &&
       (rounds < kRateRounds || seconds < kRateSeconds);
       ++point) {
    if (point->fragment != last.fragment || std::isnan(point->seconds) ||
        point->seconds > longest)
      continue;
    ++rounds;
    seconds += point->seconds;
    tokens += point->tokens_per_second * point->seconds;
  }
  run.round_seconds = IfMeasured(seconds) / rounds;
  const auto is_present = [](const WorkerSnapshot& worker) {
    return IsPresent(worker.report);
  };
  if (run.status.phase != RunPhase::kRunning ||
      (!run.workers.empty() && std::ranges::none_of(run.workers, is_present))) {
    run.tokens_per_second = 0;
    return;
  }
  // An overdue round lowers the rate before it has ended.
  const double current = run.time - run.last_progress;
  run.tokens_per_second = tokens / (IfMeasured(seconds) +
                                    std::fmax(0, current - run.round_seconds));
}

void MeasureProgress(RunSnapshot& run) {
  const auto target = static_cast<double>(run.status.train_tokens);
  const double done =
      std::min(target, static_cast<double>(run.status.folded_tokens));
  run.progress = done / IfMeasured(target);
  run.seconds_left = (target - done) / IfMeasured(run.tokens_per_second);
}

void MeasureUtilisation(const Timeline& timeline, RunSnapshot& run) {
  const double round = std::fmax(1, run.round_seconds);
  const double span =
      round * std::fmax(kRateRounds, std::ceil(kRateSeconds / round));
  double training = 0;
  double reachable = 0;
  double mfu_sum = 0;
  int mfu_count = 0;
  for (WorkerSnapshot& worker : run.workers) {
    if (!IsPresent(worker.report)) continue;
    const ActivitySeconds recent = timeline.Recent(worker.report.name, span);
    const double total = recent[Activity::kTraining] +
                         recent[Activity::kTransfer] +
                         recent[Activity::kWaiting] + recent[Activity::kOther];
    worker.utilisation = recent[Activity::kTraining] / IfMeasured(total);
    training += recent[Activity::kTraining];
    reachable += total;
    if (worker.report.progress.mfu > 0) {
      mfu_sum += worker.report.progress.mfu;
      ++mfu_count;
    }
  }
  run.utilisation = training / IfMeasured(reachable);
  // The kept share is from an earlier period, which may have been busier.
  run.status.kept_share = std::fmin(run.status.kept_share, run.utilisation);
  run.mfu = mfu_sum / IfMeasured(mfu_count);
}

}  // namespace

RunMeter::RunMeter(const Layout& layout) {
  for (const FragmentSpec& fragment : layout.fragments) {
    fragments_.push_back({4 * static_cast<double>(fragment.elements)});
  }
}

void RunMeter::Add(const Fact& fact, double time) {
  if (const auto* opened = std::get_if<RoundOpened>(&fact)) {
    fragments_[opened->fragment].opened = time;
    fragments_[opened->fragment].first_update = kNotKnown;
  } else if (const auto* update = std::get_if<UpdateCommitted>(&fact)) {
    FragmentMeter& round = fragments_[update->fragment];
    round.first_update = std::fmin(round.first_update, time);
    compression_up_ =
        round.fp32_bytes / IfMeasured(static_cast<double>(update->value.bytes));
    workers_[update->worker].norms[update->fragment] = update->norm;
  } else if (const auto* closed = std::get_if<RoundClosed>(&fact)) {
    fragments_[closed->fragment].closed = time;
  } else if (const auto* published = std::get_if<VersionPublished>(&fact)) {
    const FragmentMeter& round = fragments_[published->fragment];
    last_progress_ = time;
    phases_ = {round.first_update - round.opened,
               round.closed - round.first_update, time - round.closed};
    compression_down_ = round.fp32_bytes /
                        IfMeasured(static_cast<double>(published->blob.bytes));
  }
}

RunSnapshot RunMeter::Observe(StatusReport status, double now,
                              SavedHistory& saved) {
  RunSnapshot run;
  run.time = now;
  run.headline = MakeHeadline(status);
  for (WorkerReport& report : std::exchange(status.workers, {})) {
    run.workers.push_back({std::move(report)});
  }
  run.status = std::move(status);
  run.history_revision = saved.history.revision();
  run.history_complete = saved.history.sequence() >= run.status.last_sequence;
  if (run.status.phase != RunPhase::kRunning || std::isnan(last_progress_)) {
    last_progress_ = now;
  }
  run.last_progress = last_progress_;
  run.phases = phases_;
  run.compression_up = compression_up_;
  run.compression_down = compression_down_;
  if (run.history_complete) MeasurePace(saved.history.points(), run);
  MeasureProgress(run);
  MeasureHoldup(run);
  MeasureWorkers(saved.timeline, run);
  MeasureUtilisation(saved.timeline, run);
  observed_at_ = now;
  return run;
}

void RunMeter::MeasureHoldup(const RunSnapshot& run) {
  const StatusReport::Fragment* const round = NextRound(run.status);
  if (round == nullptr || round->delivered < round->awaited.size()) return;
  for (const auto& [name, steps] : round->awaited) {
    workers_[name].holdup_seconds += std::fmax(0, run.time - observed_at_);
  }
}

void RunMeter::MeasureWorkers(Timeline& timeline, RunSnapshot& run) {
  // Only the meters of workers that are still of interest are carried over.
  std::map<std::string, WorkerMeter> before = std::exchange(workers_, {});
  // The timeline of a finished run stands still, so that it stays readable.
  if (run.status.phase == RunPhase::kFinished) return;
  timeline.Advance(run.time);
  for (WorkerSnapshot& worker : run.workers) {
    const WorkerReport& report = worker.report;
    if (!IsPresent(report) && report.membership != "lost") continue;
    WorkerMeter& meter = workers_[report.name] = std::move(before[report.name]);
    meter.activity.Observe(report, run.status.phase == RunPhase::kPaused,
                           run.time, timeline);
    worker.booked_until = meter.activity.booked_until();
    worker.activity = meter.activity.totals();
    worker.holdup_seconds = meter.holdup_seconds;
    worker.tokens_per_second = static_cast<double>(run.status.batch_tokens) /
                               IfMeasured(report.progress.step_seconds);
    if (meter.norms.size() < fragments_.size()) continue;
    worker.norm = 0;
    for (const auto& [fragment, norm] : meter.norms) {
      worker.norm = std::hypot(worker.norm, norm);
    }
  }
}

}  // namespace diloco
