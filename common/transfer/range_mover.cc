#include "common/transfer/range_mover.h"

#include <algorithm>
#include <atomic>
#include <list>
#include <memory>
#include <utility>

#include "absl/strings/str_cat.h"

namespace diloco {
namespace {

// A call under way. The destructor cancels it.
struct Flight {
  Flight(const Transfer& transfer, const RangeMover::Step& move,
         TransferWatch* watch, uint64_t offset, const LinkQueue::Grant& granted)
      : grant(granted),
        call{offset, grant.bytes, grant.lane, {}, watch, 0, {}},
        member(watch, [this] { call.group.End(); }),
        thread(transfer.options().threads->Start([this, &transfer, &move] {
          status = move(call);
          done = true;
          transfer.queue().Return(grant, call.on_wire, status.ok());
        })) {}
  ~Flight() {
    call.group.End();
    thread->Join();
  }

  bool Arrived() const { return done && status.ok(); }

  const LinkQueue::Grant grant;
  // The thread owns `call` and `status` until it is done.
  RangeCall call;
  absl::Status status;
  std::atomic<bool> done = false;
  const CallGroup::Member member;
  const std::unique_ptr<Threads::Thread> thread;
};

// The flights of one run, in the file's order.
class Flights {
 public:
  Flights(Transfer* transfer, const RangeMover::Step& move,
          TransferWatch* watch, uint64_t offset, size_t at_once)
      : transfer_(*transfer),
        move_(move),
        watch_(watch),
        at_once_(at_once),
        next_(offset) {}

  // Starts the calls that are due, and lowers `wait` to the time of the next.
  void Launch(absl::Duration* wait) {
    const LinkControl control = transfer_.queue().control();
    const uint64_t end = transfer_.bytes();
    const uint64_t size = RangeBytes(control, end, at_once_);
    while (next_ < end &&
           flights_.size() < std::min(at_once_, control.ranges)) {
      const auto grant = transfer_.TryGrant(std::min(size, end - next_), wait);
      if (!grant.has_value()) break;
      flights_.emplace_back(transfer_, move_, watch_, next_, *grant);
      next_ += grant->bytes;
      if (next_ == end) transfer_.SetWaiting(false);
    }
    RepeatIfOverdue(control.overdue, wait);
  }

  // Returns the call that settles the first range, once there is one.
  Flight* Settled() {
    if (!repeat_.empty() && repeat_.front().Arrived()) return &repeat_.front();
    if (empty() || !flights_.front().done) return nullptr;
    // The original may have failed only because its repeat came first.
    const bool repeating = !repeat_.empty() && !repeat_.front().done;
    return flights_.front().Arrived() || !repeating ? &flights_.front()
                                                    : nullptr;
  }

  void PopFirst() {
    ending_.splice(ending_.end(), repeat_);
    ending_.splice(ending_.end(), flights_, flights_.begin());
    for (Flight& flight : ending_) flight.call.group.End();
    ending_.remove_if([](const Flight& flight) { return flight.done.load(); });
    popped_at_ = transfer_.options().clock->Now();
  }

  bool empty() const { return flights_.empty(); }

 private:
  // One connection may stall, or slow to a crawl, while the link is idle.
  void RepeatIfOverdue(absl::Duration overdue, absl::Duration* wait) {
    const TransferOptions& options = transfer_.options();
    if (at_once_ == 1 || options.rank == LinkQueue::kTextRank || empty() ||
        !repeat_.empty() || Settled() != nullptr)
      return;
    const Flight& first = flights_.front();
    // The last range of a part also waits for the coordinator's disk.
    if (options.pipeline != nullptr &&
        first.call.offset + first.call.bytes == transfer_.bytes())
      overdue *= 1.5;
    // An upload's range is confirmed only after the one before it.
    const absl::Duration left =
        std::max(first.grant.at + overdue, popped_at_ + overdue / 8) -
        transfer_.options().clock->Now();
    if (left > absl::ZeroDuration()) {
      *wait = std::min(*wait, left);
    } else {
      repeat_.emplace_back(transfer_, move_, watch_, first.call.offset,
                           transfer_.queue().GrantAgain(first.grant));
    }
  }

  Transfer& transfer_;
  const RangeMover::Step& move_;
  TransferWatch* const watch_;
  const size_t at_once_;
  uint64_t next_;
  Instant popped_at_;
  std::list<Flight> flights_;
  std::list<Flight> repeat_;  // At most one, of the first range.
  // A cancelled call ends only once its socket has taken what was written.
  std::list<Flight> ending_;
};

bool IsFaultOfLink(const absl::Status& status) {
  return (IsTransient(status) && !absl::IsCancelled(status) &&
          !absl::IsResourceExhausted(status)) ||
         absl::IsAborted(status) || absl::IsDataLoss(status);
}

}  // namespace

RangeMover::RangeMover(Transfer* transfer, Step move, Step keep)
    : transfer_(transfer), move_(std::move(move)), keep_(std::move(keep)) {}

absl::Status RangeMover::Run(uint64_t offset, size_t at_once) {
  // On a slow link, one range may take longer than kLimitInDoubt and delay a
  // heartbeat in every run. So a fruitless run is followed by a patient one.
  TransferWatch watch = transfer_->WatchStreams(/*impatient=*/!fruitless_);
  Flights flights(transfer_, move_, &watch, offset, at_once);
  const uint64_t start = offset;
  transfer_->SetWaiting(true);
  absl::Status status;
  for (uint64_t seen = 0; status.ok() && offset < transfer_->bytes();) {
    absl::Duration wait =
        std::min(kQueueLook, transfer_->options().progress_limit / 4);
    const bool ended = watch.ended() || transfer_->cancelled();
    if (!ended) flights.Launch(&wait);
    if (Flight* const first = flights.Settled()) {
      if (keep_) status = keep_(first->call);
      status.Update(first->status);
      if (status.ok()) transfer_->ShowProgress(offset += first->call.bytes);
      flights.PopFirst();
      watch.Progress();
    } else if (flights.empty() && ended) {
      status = transfer_->Cancelled();
    } else {
      if (flights.empty()) watch.Progress();  // Waiting for room is no stall.
      seen = transfer_->queue().AwaitChange(seen, wait);
    }
  }
  watch.End();
  fruitless_ = watch.stalled() && offset == start;
  if (watch.stalled() && !status.ok()) {
    status = absl::DeadlineExceededError(absl::StrCat(
        "no progress at ", offset, " of ", transfer_->bytes(), " bytes"));
  }
  if (IsFaultOfLink(status)) transfer_->queue().ForgetRanges();
  // A part of an update keeps its turn for its next attempt.
  if (transfer_->options().pipeline == nullptr) transfer_->SetWaiting(false);
  return status;
}

}  // namespace diloco
