#include "coordinator/remote/task_queue.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/string_view.h"
#include "absl/strings/strip.h"
#include "common/base/logging.h"
#include "coordinator/remote/run_task.h"

namespace diloco {
namespace {

constexpr absl::Duration kLeastPatience = absl::Seconds(10);
constexpr absl::Duration kMostPatience = absl::Minutes(30);
// What is assumed of an aggregator before any task has been timed.
constexpr double kSlowBytesPerSecond = 20e6;
// The number of failures after which the coordinator tries a task, too. The
// aggregators may be unable to reach the store.
constexpr int kFailuresForOwn = 3;
// A larger task might exhaust the coordinator's memory, so it takes one only
// once it is sure that there are no aggregators.
constexpr uint64_t kLargeTaskBytes = 1 << 30;
constexpr int kStrikesToSuspend = 3;
// The time between two trials of a suspended aggregator doubles.
constexpr absl::Duration kFirstTrial = absl::Seconds(10);
constexpr int kMostTrialDoublings = 5;
// A record outlasts a short absence, as when all of an aggregator's tasks hang.
constexpr absl::Duration kKeepRecord = absl::Hours(1);

}  // namespace

TaskQueue::TaskQueue(Clock* clock, std::string nonce, MetricsRegistry* metrics)
    : clock_(clock),
      nonce_(std::move(nonce)),
      aggregators_(metrics->AddGauge(
          "diloco_coordinator_aggregators",
          "Aggregators heard in the last 15 s. Only with a store.")),
      waiting_(metrics->AddGauge(
          "diloco_coordinator_tasks_waiting",
          "Tasks that nobody has taken yet. Only with a store.")),
      reissued_(metrics->AddCounter("diloco_coordinator_tasks_reissued_total",
                                    "Tasks handed out again after a failure or "
                                    "a delay. Only with a store.")) {
  for (const int aggregates : {0, 1}) {
    for (const int own : {0, 1}) {
      for (const int failed : {0, 1}) {
        finished_[aggregates][own][failed] = metrics->AddCounter(
            "diloco_coordinator_tasks_total",
            "Tasks on slices, by kind, by who ran them and by result. Only "
            "with a store.",
            {{"kind", aggregates != 0 ? "aggregate" : "validate"},
             {"by", own != 0 ? "coordinator" : "aggregator"},
             {"result", failed != 0 ? "failed" : "done"}});
      }
    }
  }
}

void TaskQueue::Enqueue(uint64_t id) {
  const Entry& entry = entries_.at(id);
  lanes_[entry.failures > 0 || !entry.failed_by.empty() ? kFailing
         : entry.work->aggregates                       ? kAggregate
                                                        : kValidate]
      .push_back(id);
}

void TaskQueue::Add(Work work) {
  {
    MutexLock lock(&mu_);
    entries_[++last_id_].work = std::make_shared<const Work>(std::move(work));
    Enqueue(last_id_);
  }
  Dispatch();
}

void TaskQueue::Take(const Taker& taker) {
  bool stopped = false;
  {
    MutexLock lock(&mu_);
    stopped = stopped_;
    Instant until = absl::InfiniteDuration();
    if (!taker.name.empty()) {
      last_heard_ = clock_->Now();
      until = last_heard_ + kLongestWait;
      if (heard_.insert_or_assign(taker.name, last_heard_).second) {
        DILOCO_LOG(INFO) << "an aggregator has connected name=" << taker.name;
        aggregators_->Set(static_cast<double>(heard_.size()));
      }
    }
    if (!stopped) takers_.push_back({taker, until});
  }
  if (stopped) taker.give(std::nullopt);
  Dispatch();
}

bool TaskQueue::IsSuspended(const std::string& name) const {
  const auto record = records_.find(name);
  return record != records_.end() &&
         std::ranges::max(record->second.strikes) >= kStrikesToSuspend;
}

bool TaskQueue::HasUntriedAggregator(const Entry& entry) const {
  for (const auto& [name, when] : heard_) {
    if (!entry.failed_by.contains(name) && !IsSuspended(name)) return true;
  }
  return false;
}

bool TaskQueue::Accepts(const Taker& taker, const Entry& entry) const {
  const bool aggregates = entry.work->aggregates;
  if (taker.validate_only && aggregates) return false;
  if (entry.unconfirmed) return taker.name.empty();
  const bool large = entry.work->input_bytes >= kLargeTaskBytes;
  if (taker.name.empty()) {
    if (!large)
      return entry.failures >= kFailuresForOwn || !HasUntriedAggregator(entry);
    return !HasUntriedAggregator(Entry()) &&
           clock_->Now() - started_at_ >= kPresence;
  }
  if (IsSuspended(taker.name)) {
    const Record& record = records_.at(taker.name);
    return entry.issues == 0 && clock_->Now() >= record.trial_at &&
           record.strikes[aggregates] >= kStrikesToSuspend;
  }
  return !entry.failed_by.contains(taker.name) ||
         (large && !HasUntriedAggregator(entry));
}

absl::Duration TaskQueue::Patience(const Entry& entry) const {
  const absl::Duration usual = usual_[entry.work->aggregates];
  const absl::Duration expected =
      usual > absl::ZeroDuration()
          ? 4 * usual
          : absl::Seconds(static_cast<double>(entry.work->input_bytes) /
                          kSlowBytesPerSecond);
  const int delays = std::clamp(entry.issues - entry.failures - 1, 0, 8);
  return std::min(kMostPatience,
                  std::max(kLeastPatience, expected) * (1 << delays));
}

TaskQueue::Issue TaskQueue::HandOut(uint64_t id, Waiting to) {
  Entry& entry = entries_.at(id);
  if (entry.issues++ > 0) reissued_->Increment();
  entry.issued_at = clock_->Now();
  entry.holder = to.taker.name;
  due_[id] = entry.issued_at + Patience(entry);
  if (IsSuspended(entry.holder)) {
    Record& record = records_[entry.holder];
    record.trials = std::min(record.trials + 1, kMostTrialDoublings);
    record.trial_at = entry.issued_at + kFirstTrial * (1 << record.trials);
  }
  return {id, entry.work, std::move(to)};
}

std::deque<TaskQueue::Waiting>::iterator TaskQueue::ChooseTaker(
    const Entry& entry) {
  auto chosen = takers_.end();
  for (auto waiting = takers_.begin(); waiting != takers_.end(); ++waiting) {
    if (!Accepts(waiting->taker, entry)) continue;
    // A trial comes first, or the others would always be quicker.
    if (records_.empty() || IsSuspended(waiting->taker.name)) return waiting;
    if (chosen == takers_.end()) chosen = waiting;
  }
  return chosen;
}

std::optional<TaskQueue::Issue> TaskQueue::Match() {
  for (int lane = 0; lane < kLanes && !takers_.empty(); ++lane) {
    std::deque<uint64_t>& ids = lanes_[lane];
    for (auto id = ids.begin(); id != ids.end();) {
      if (!entries_.contains(*id)) {
        id = ids.erase(id);
        continue;
      }
      if (const auto taker = ChooseTaker(entries_.at(*id));
          taker != takers_.end()) {
        Issue issue = HandOut(*id, std::move(*taker));
        ids.erase(id);
        takers_.erase(taker);
        return issue;
      }
      // Only entries that have failed differ in who may take them.
      if (lane != kFailing) break;
      ++id;
    }
  }
  return std::nullopt;
}

void TaskQueue::Dispatch() {
  while (true) {
    std::optional<Issue> issue;
    {
      MutexLock lock(&mu_);
      issue = Match();
    }
    if (!issue.has_value()) return;
    std::optional<v1::Task> task = issue->work->make();
    const bool wanted = task.has_value();
    if (wanted) {
      task->set_id(absl::StrCat(nonce_, issue->id));
      if (issue->to.taker.give(std::move(task))) continue;
    }
    {
      MutexLock lock(&mu_);
      due_.erase(issue->id);
      if (!wanted) {
        entries_.erase(issue->id);
        takers_.push_front(std::move(issue->to));
      } else if (entries_.contains(issue->id)) {
        --entries_[issue->id].issues;
        Enqueue(issue->id);
      }
      if (!stopped_) continue;
    }
    return Stop();
  }
}

void TaskQueue::NoteFailure(uint64_t id, const std::string& taker,
                            const v1::TaskResult& result) {
  Entry& entry = entries_.at(id);
  ++entry.failures;
  // What the coordinator cannot do either is no fault of the aggregators.
  if (taker.empty()) entry.failed_by.clear();
  const bool new_failure =
      !taker.empty() &&
      entry.failed_by
          .insert_or_assign(taker,
                            std::string(StatusOfResult(result).message()))
          .second;
  // The task may have been handed to another taker meanwhile.
  if (!due_.contains(id) || entry.holder != taker) return;
  entry.holder.clear();
  if (new_failure && entry.failures <= kFailuresForOwn) {
    due_.erase(id);
    Enqueue(id);
  } else {
    due_[id] = clock_->Now() + absl::Seconds(std::min(entry.failures, 5));
  }
}

void TaskQueue::Judge(const Entry& entry, const std::string& taker) {
  const bool aggregates = entry.work->aggregates;
  for (const auto& [name, reason] : entry.failed_by) {
    if (name == taker) continue;
    const bool suspended = IsSuspended(name);
    Record& record = records_[name];
    record.strikes[aggregates] =
        std::min(record.strikes[aggregates] + 1, kStrikesToSuspend);
    record.reason = reason;
    if (suspended) continue;
    record.trials = 0;
    record.trial_at = clock_->Now() + kFirstTrial;
    if (!IsSuspended(name)) continue;
    DILOCO_LOG(WARNING)
        << "an aggregator keeps failing; its tasks go to others name=" << name
        << " error=\"" << reason << "\"";
  }
  const auto record = records_.find(taker);
  if (record == records_.end()) return;
  const bool suspended = IsSuspended(taker);
  record->second.strikes[aggregates] = 0;
  // After one good trial, the other kind of task need not wait.
  if (suspended) record->second.trial_at = clock_->Now();
  if (suspended && !IsSuspended(taker)) {
    DILOCO_LOG(INFO) << "an aggregator works again name=" << taker;
  }
  if (std::ranges::max(record->second.strikes) == 0) records_.erase(record);
}

void TaskQueue::Finish(const std::string& taker, const v1::TaskResult& result) {
  absl::string_view number = result.id();
  uint64_t id = 0;
  if (!absl::ConsumePrefix(&number, nonce_) || !absl::SimpleAtoi(number, &id))
    return;
  std::shared_ptr<const Work> work;
  {
    MutexLock lock(&mu_);
    if (!entries_.contains(id)) return;
    work = entries_[id].work;
  }
  const bool unconfirmed = !taker.empty() && work->needs_confirmation &&
                           work->needs_confirmation(result);
  const bool settled = !unconfirmed && work->settle(result);
  finished_[work->aggregates][taker.empty()][!settled]->Increment();
  {
    MutexLock lock(&mu_);
    const auto entry = entries_.find(id);
    if (entry == entries_.end()) return;
    if (settled) {
      if (result.code() == 0) Judge(entry->second, taker);
      absl::Duration& usual = usual_[work->aggregates];
      const absl::Duration took = clock_->Now() - entry->second.issued_at;
      usual = usual == absl::ZeroDuration() ? took : usual + (took - usual) / 8;
      entries_.erase(entry);
      due_.erase(id);
    } else {
      entry->second.unconfirmed |= unconfirmed;
      NoteFailure(id, taker, result);
    }
  }
  Dispatch();
}

void TaskQueue::Tick() {
  std::vector<Taker> expired;
  {
    MutexLock lock(&mu_);
    const Instant now = clock_->Now();
    for (auto due = due_.begin(); due != due_.end();) {
      if (due->second > now) {
        ++due;
        continue;
      }
      Entry& entry = entries_.at(due->first);
      if (!entry.holder.empty())
        entry.failed_by.emplace(std::exchange(entry.holder, ""),
                                "a task took too long");
      Enqueue(due->first);
      due = due_.erase(due);
    }
    std::erase_if(records_, [now](const auto& record) {
      return now - record.second.trial_at > kKeepRecord;
    });
    std::erase_if(
        heard_, [now](const auto& heard) {
          if (now - heard.second < kPresence) return false;
          DILOCO_LOG(WARNING)
              << "an aggregator has gone; its tasks go to others name="
              << heard.first;
          return true;
        });
    for (Waiting& waiting : std::exchange(takers_, {})) {
      if (waiting.until <= now) {
        expired.push_back(std::move(waiting.taker));
      } else {
        takers_.push_back(std::move(waiting));
      }
    }
    aggregators_->Set(static_cast<double>(heard_.size()));
    waiting_->Set(static_cast<double>(entries_.size() - due_.size()));
  }
  for (const Taker& taker : expired) taker.give(std::nullopt);
  Dispatch();
}

void TaskQueue::Stop() {
  std::deque<Waiting> ended;
  {
    MutexLock lock(&mu_);
    stopped_ = true;
    ended.swap(takers_);
  }
  for (const Waiting& waiting : ended) waiting.taker.give(std::nullopt);
}

std::string TaskQueue::trouble() const {
  std::vector<std::string> suspended;
  MutexLock lock(&mu_);
  for (const auto& [name, record] : records_) {
    if (heard_.contains(name) && IsSuspended(name))
      suspended.push_back(absl::StrCat("aggregator ", name,
                                       " fails tasks that others complete (",
                                       record.reason, ")"));
  }
  if (suspended.empty()) return "";
  return absl::StrJoin(suspended, "; ") +
         ". It gets no more until a trial succeeds; check its way to the "
         "store, or stop it";
}

absl::Duration TaskQueue::AggregatorSilence() const {
  MutexLock lock(&mu_);
  return clock_->Now() - last_heard_;
}

}  // namespace diloco
