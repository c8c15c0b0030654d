#include "worker/runtime/link.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/backoff.h"
#include "common/base/logging.h"

namespace diloco {
namespace {

constexpr absl::Duration kStopPoll = absl::Milliseconds(100);
constexpr absl::Duration kWatchWait = absl::Seconds(20);
// Between two looks for a coordinator that is away. A look costs it nothing
// while it is, and all of its workers find it again within seconds.
constexpr absl::Duration kLongestPause = absl::Seconds(2);
// A leaving worker does not wait for a coordinator that is away for longer.
constexpr absl::Duration kShortAbsence = absl::Seconds(1);
// A worker that has waited for so long logs what the round waits for. The time
// doubles with each such line, so that a usual wait is not logged every round.
constexpr absl::Duration kLongWait = absl::Seconds(5);
constexpr absl::Duration kLongestSilentWait = absl::Minutes(10);

// Codes that no waiting will mend.
bool IsFatal(const absl::Status& status) {
  return absl::IsPermissionDenied(status) || absl::IsUnauthenticated(status) ||
         absl::IsFailedPrecondition(status);
}

// The Python package reads the field `notice` of this line.
void LogNotice(const std::string& notice) {
  DILOCO_LOG(INFO) << "the coordinator says notice=\"" << notice << "\"";
}

}  // namespace

Link::Link(Options options) : options_(std::move(options)) {}

Link::~Link() { Stop(); }

void Link::Start() {
  watch_thread_ = options_.threads->Start([this] { WatchLoop(); });
  beat_thread_ = options_.threads->Start([this] { BeatLoop(); });
}

void Link::Stop() {
  {
    MutexLock lock(&mu_);
    stop_ = true;
    LookAtTransfers();
    changed_.SignalAll();
  }
  if (watch_thread_ != nullptr) watch_thread_->Join();
  if (beat_thread_ != nullptr) beat_thread_->Join();
  watch_thread_.reset();
  beat_thread_.reset();
}

std::optional<RunView> Link::view() const {
  MutexLock lock(&mu_);
  return view_;
}

absl::Status Link::fatal() const {
  MutexLock lock(&mu_);
  return fatal_;
}

void Link::WaitForChange(uint64_t seen, absl::Duration timeout) {
  const Instant begin = options_.clock->Now();
  Instant end = begin + timeout;
  MutexLock lock(&mu_);
  if (hand_in_by_.has_value() && *hand_in_by_ > begin)
    end = std::min(end, *hand_in_by_);
  if (ended_) {
    // Nothing comes any more; a caller that goes on must not spin.
    changed_.WaitFor(&mu_, timeout);
    return;
  }
  while (!stop_ && !ended_ && fatal_.ok() && !woken_ &&
         !(hand_in_by_.has_value() && !leaving_told_) &&
         !(view_.has_value() && view_->revision != seen)) {
    const absl::Duration left = end - options_.clock->Now();
    if (left <= absl::ZeroDuration()) return;
    changed_.WaitFor(&mu_, left);
  }
  woken_ = false;
}

std::optional<Instant> Link::hand_in_by() {
  MutexLock lock(&mu_);
  LookForLeaving();
  leaving_told_ = hand_in_by_.has_value();
  return hand_in_by_;
}

void Link::Drain() {
  MutexLock lock(&mu_);
  if (hand_in_by_.has_value()) return;
  hand_in_by_ = options_.clock->Now() + options_.hand_in_time;
  changed_.SignalAll();
}

bool Link::away() const {
  MutexLock lock(&mu_);
  return ended_ || away_since_.has_value();
}

Link::Transfer::Transfer(Link* link, Kind kind, uint32_t fragment,
                         uint64_t base_version)
    : link_(link),
      kind_(kind),
      fragment_(fragment),
      base_version_(base_version) {
  MutexLock lock(&link_->mu_);
  link_->transfers_.insert(this);
  link_->LookForLeaving();
}

Link::Transfer::~Transfer() {
  MutexLock lock(&link_->mu_);
  link_->transfers_.erase(this);
}

void Link::Wake() {
  MutexLock lock(&mu_);
  woken_ = true;
  changed_.SignalAll();
}

bool Link::IsWanted(const Transfer& transfer) const {
  if (stop_ || !fatal_.ok()) return false;
  const bool moved_on =
      view_.has_value() && transfer.fragment_ < view_->fragments.size() &&
      view_->fragments[transfer.fragment_].version > transfer.base_version_;
  if (moved_on) return false;
  if (!hand_in_by_.has_value()) return true;
  const Instant now = options_.clock->Now();
  const bool away =
      away_since_.has_value() && now - *away_since_ >= kShortAbsence;
  return (transfer.kind_ == Transfer::Kind::kUpload || needs_download_) &&
         now < *hand_in_by_ && !away;
}

void Link::LookAtTransfers() {
  for (Transfer* transfer : transfers_) {
    if (!IsWanted(*transfer)) transfer->cancel_ = true;
  }
}

void Link::LookForLeaving() {
  const Instant now = options_.clock->Now();
  if (!hand_in_by_.has_value() &&
      (options_.stop_requested() || (view_.has_value() && view_->drain))) {
    hand_in_by_ = now + options_.hand_in_time;
    changed_.SignalAll();
  }
  if (hand_in_by_.has_value() && now >= *hand_in_by_ && !leaving_told_ &&
      held_steps_ > 0) {
    DILOCO_LOG(WARNING) << held_steps_
                        << " steps were not submitted, because one step takes "
                           "longer than a drain may; raise drain_timeout";
    held_steps_ = 0;
  }
  LookAtTransfers();
}

void Link::SetListener(std::function<void(const RunView&)> listener) {
  MutexLock lock(&mu_);
  listener_ = std::move(listener);
}

void Link::SetHeld(uint32_t steps, bool needs_download) {
  MutexLock lock(&mu_);
  held_steps_ = steps;
  needs_download_ = needs_download;
}

void Link::SetProgress(const ProgressReport& report) {
  MutexLock lock(&mu_);
  progress_ = report;
}

void Link::BeatSoon() {
  MutexLock lock(&mu_);
  beat_now_ = true;
  changed_.SignalAll();
}

void Link::BeatNow() {
  ProgressReport report;
  {
    MutexLock lock(&mu_);
    report = progress_;
    if (view_.has_value() && offered_.size() == view_->fragments.size() &&
        !offered_.empty() && view_->fragments[0].open_round == offered_round_) {
      report.offer = Offer{offered_round_};
      for (const auto& [fragment, part] : offered_)
        report.offer->parts.push_back(part);
    }
  }
  const absl::StatusOr<uint64_t> revision = options_.port->Report(report);
  if (!revision.ok()) return OnError(revision.status());
  MutexLock lock(&mu_);
  NoteAnswer();
}

void Link::AddToOffer(uint64_t round, uint32_t fragment,
                      const OfferedPart& part) {
  MutexLock lock(&mu_);
  if (round < offered_round_) return;
  if (std::exchange(offered_round_, round) != round) offered_.clear();
  if (std::exchange(offered_[fragment], part) == part || !view_.has_value() ||
      offered_.size() < view_->fragments.size())
    return;
  beat_now_ = true;
  changed_.SignalAll();
}

void Link::AddEval(uint64_t version, uint32_t slice, const LossSum& sum) {
  MutexLock lock(&mu_);
  if (version != eval_version_) evals_.clear();
  eval_version_ = version;
  evals_[slice] = sum;
  beat_now_ = true;
  changed_.SignalAll();
}

std::map<uint32_t, LossSum> Link::WantedEvals() const {
  std::map<uint32_t, LossSum> wanted;
  if (!view_.has_value()) return wanted;
  for (const EvalView& eval : view_->evals) {
    const auto found = evals_.find(eval.slice);
    if (eval.version == eval_version_ && found != evals_.end()) {
      wanted.insert(*found);
    }
  }
  return wanted;
}

void Link::AwaitEvalReports(const Transfer& transfer) {
  MutexLock lock(&mu_);
  if (WantedEvals().empty()) return;
  const uint64_t beat = beats_begun_ + 1;
  beat_now_ = true;
  changed_.SignalAll();
  while (beats_done_ < beat && !transfer.cancel() && !ended_ &&
         !away_since_.has_value() && !hand_in_by_.has_value()) {
    changed_.WaitFor(&mu_, kStopPoll);
    LookForLeaving();
  }
}

void Link::ReportEvals() {
  std::map<uint32_t, LossSum> wanted;
  uint64_t version = 0;
  {
    MutexLock lock(&mu_);
    version = eval_version_;
    wanted = WantedEvals();
  }
  for (const auto& [slice, sum] : wanted) {
    const absl::Status status =
        options_.port->ReportEval(version, slice, sum.loss_sum, sum.tokens);
    if (absl::IsCancelled(status)) return;
    if (status.ok()) continue;
    DILOCO_LOG(DEBUG) << "the evaluation result was not accepted version="
                      << version << " slice=" << slice << " error=\""
                      << status.message() << "\"";
  }
}

void Link::NoteAnswer() {
  if (!away_since_.has_value()) return;
  away_since_.reset();
  DILOCO_LOG(INFO) << "the coordinator is reachable again";
}

void Link::OnView(RunView view) {
  MutexLock lock(&mu_);
  NoteAnswer();
  if (!view.notice.empty() &&
      CausesOf(view).news != (view_.has_value() ? CausesOf(*view_).news : "")) {
    LogNotice(view.notice);
  }
  if (options_.on_news && fatal_.ok()) options_.on_news(view);
  view_ = std::move(view);
  if (listener_) listener_(*view_);
  LookForLeaving();
  changed_.SignalAll();
}

void Link::OnError(const absl::Status& status) {
  MutexLock lock(&mu_);
  if (stop_) return;
  if (absl::IsCancelled(status)) {
    // Every later call fails at once. If each failure signalled, two threads
    // that call and then wait would keep waking each other.
    if (!std::exchange(ended_, true)) changed_.SignalAll();
    return;
  }
  const bool give_up =
      away_since_.has_value() &&
      options_.clock->Now() - *away_since_ >= options_.give_up_after;
  if (IsFatal(status) || give_up) {
    if (fatal_.ok()) {
      fatal_ = IsFatal(status)
                   ? status
                   : absl::UnavailableError(absl::StrCat(
                         "the coordinator has not answered for ",
                         absl::FormatDuration(options_.give_up_after),
                         " (give_up_after); start this worker again once it is "
                         "back: ",
                         status.message()));
      if (options_.on_news) options_.on_news(fatal_);
    }
    LookAtTransfers();
    changed_.SignalAll();
    return;
  }
  if (!away_since_.has_value()) {
    away_since_ = options_.clock->Now();
    DILOCO_LOG(WARNING) << "the coordinator does not answer; training "
                           "continues to the end of the interval error=\""
                        << status.message() << "\"";
  }
}

void Link::WatchLoop() {
  Backoff backoff({.max = kLongestPause});
  uint64_t known = 0;
  while (true) {
    const absl::StatusOr<RunView> view =
        options_.port->Watch(known, kWatchWait);
    if (view.ok()) {
      known = view->revision;
      backoff.Reset();
      OnView(*view);
    } else {
      OnError(view.status());
    }
    MutexLock lock(&mu_);
    if (stop_ || !fatal_.ok()) return;
    if (!view.ok()) {
      changed_.WaitFor(&mu_, backoff.Next(Draw(options_.random_bytes)));
      if (stop_) return;
    }
  }
}

void Link::BeatLoop() {
  Instant worked_at = options_.clock->Now();
  std::string logged;
  absl::Duration long_wait = kLongWait;
  while (true) {
    {
      MutexLock lock(&mu_);
      const Instant end = options_.clock->Now() + options_.beat_every;
      while (!stop_ && fatal_.ok() && !beat_now_) {
        const absl::Duration left = end - options_.clock->Now();
        if (left <= absl::ZeroDuration()) break;
        changed_.WaitFor(&mu_, std::min(left, kStopPoll));
        LookForLeaving();
      }
      if (stop_ || !fatal_.ok()) return;
      beat_now_ = false;
      ++beats_begun_;
      const Instant now = options_.clock->Now();
      if (progress_.state != "waiting" || !view_.has_value()) {
        worked_at = now;
      } else if (now - worked_at >= long_wait && view_->notice != logged &&
                 view_->notice != CausesOf(*view_).news) {
        LogNotice(logged = view_->notice);
        long_wait = std::min(2 * long_wait, kLongestSilentWait);
        worked_at = now;
      }
    }
    BeatNow();
    ReportEvals();
    MutexLock lock(&mu_);
    ++beats_done_;
    if (!ended_) changed_.SignalAll();
  }
}

}  // namespace diloco
