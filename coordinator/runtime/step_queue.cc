#include "coordinator/runtime/step_queue.h"

#include <malloc.h>

#include <utility>

#include "common/base/logging.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr absl::Duration kStepRetry = absl::Seconds(2);

}  // namespace

StepQueue::StepQueue(RunContext& run, Sequencer& sequencer,
                     uint32_t open_segment)
    : run_(run),
      sequencer_(sequencer),
      queued_(run.options.layout.fragments.size()),
      open_segment_(open_segment) {}

void StepQueue::Start(const std::vector<VersionPublished>& made) {
  for (const VersionPublished& version : made) {
    queued_[version.fragment] = true;
    Publish(version);
  }
  thread_ = run_.options.threads->Start([this] { Loop(); });
}

void StepQueue::RequestStop() {
  MutexLock lock(&mu_);
  stopping_ = true;
  wake_.SignalAll();
}

void StepQueue::Join() {
  if (thread_ != nullptr) thread_->Join();
  thread_.reset();
  MutexLock lock(&mu_);
  for (const auto& request : std::exchange(requests_, {})) request(false);
}

void StepQueue::OnDurable(const Fact& fact) {
  if (const auto* version = std::get_if<VersionPublished>(&fact)) {
    queued_[version->fragment] = false;
    MutexLock lock(&mu_);
    if (const auto step = step_seconds_.extract(version->fragment))
      round_seconds_ = round_seconds_.value_or(0) + step.mapped();
  } else if (const auto* refused = std::get_if<UpdateRefused>(&fact)) {
    MutexLock lock(&mu_);
    refused_.push_back(*refused);
  }
}

void StepQueue::OnWholeRecord(const Fact& whole) {
  if (!std::holds_alternative<VersionPublished>(whole)) return;
  if (const auto seconds = std::exchange(round_seconds_, std::nullopt))
    run_.metrics.fold_seconds->Observe(*seconds);
}

void StepQueue::QueueClosedRounds(
    const std::function<bool(uint32_t)>& short_of_space) {
  for (uint32_t f = 0; f < queued_.size(); ++f) {
    if (queued_[f]) continue;
    std::optional<FoldOrder> order = PendingFold(sequencer_.state(), f);
    if (!order.has_value()) continue;
    queued_[f] = true;
    order->short_of_space = short_of_space(f);
    MutexLock lock(&mu_);
    orders_.push_back(*std::move(order));
    wake_.Signal();
  }
}

void StepQueue::ChangeKept(const KeepRequest& request, uint64_t least_bytes,
                           const Done<std::string>& done) {
  MutexLock lock(&mu_);
  requests_.emplace_back([=, this, state = sequencer_.state()](bool alive) {
    if (!alive) return done(Sequencer::Stopping());
    const auto answer = run_.keeper.Request(request, state, least_bytes);
    if (!answer.ok()) return done(answer);
    SubmitProposals([done, answer](const absl::Status& status) {
      done(status.ok() ? answer : status);
    });
  });
  wake_.Signal();
}

void StepQueue::SubmitProposals(const std::function<void(absl::Status)>& done) {
  KeepEvent event = {run_.keeper.TakeProposals()};
  const size_t count = event.changes.size();
  if (count == 0) return done(absl::OkStatus());
  sequencer_.Submit(std::move(event),
                    [this, count, done](const absl::Status& status, uint64_t) {
                      if (status.ok()) run_.keeper.Settle(count);
                      done(status);
                    });
}

void StepQueue::ServeKeeper() {
  std::vector<std::function<void(bool)>> requests;
  {
    MutexLock lock(&mu_);
    requests.swap(requests_);
  }
  for (const auto& request : requests) request(true);
  SubmitProposals([](const absl::Status&) {});
}

void StepQueue::RequestRoom(uint64_t free_bytes) {
  MutexLock lock(&mu_);
  room_wanted_ = free_bytes;
  wake_.Signal();
}

StepQueue::DiskWork StepQueue::TakeDiskWork() {
  MutexLock lock(&mu_);
  return {std::exchange(disk_changed_, false), room_wanted_.has_value()};
}

std::string StepQueue::trouble() const {
  MutexLock lock(&mu_);
  return trouble_;
}

void StepQueue::Loop() {
  for (uint32_t f = 0; f < run_.options.layout.fragments.size(); ++f)
    run_.keeper.Audit(f);
  while (true) {
    ServeKeeper();
    std::vector<UpdateRefused> refused;
    std::optional<uint64_t> room;
    std::optional<FoldOrder> order;
    {
      MutexLock lock(&mu_);
      while (orders_.empty() && stepped_.empty() && requests_.empty() &&
             !room_wanted_.has_value() && !stopping_)
        wake_.Wait(&mu_);
      if (stopping_) return;
      refused.swap(refused_);
      room = room_wanted_;
      if (!orders_.empty()) {
        order = std::move(orders_.front());
        orders_.pop_front();
      }
    }
    for (const UpdateRefused& update : refused)
      run_.pruner.KeepEvidence(update);
    if (room.has_value()) MakeRoom(*room);
    // Outer steps go first, although each waits for its own fragment's
    // snapshot.
    if (order.has_value()) {
      if (!RunStep(*order)) return;
    } else if (!stepped_.empty()) {
      WriteDueSnapshot(*stepped_.begin());
    }
  }
}

void StepQueue::MakeRoom(uint64_t free_bytes) {
  run_.pruner.MakeRoom(free_bytes);
  MutexLock lock(&mu_);
  room_wanted_.reset();
  disk_changed_ = true;
}

void StepQueue::WriteDueSnapshot(uint32_t fragment) {
  if (stepped_.erase(fragment) == 0) return;
  const absl::StatusOr<std::optional<SnapshotWritten>> written =
      run_.aggregator->WriteDueSnapshot(fragment);
  if (absl::IsResourceExhausted(written.status())) {
    DILOCO_LOG(WARNING) << "the disk has no room for a snapshot; the next "
                           "version gets one instead fragment="
                        << fragment;
    return;
  }
  if (!written.ok()) run_.Fatal(written.status());
  if (!written.ok() || !written->has_value()) return;
  {
    MutexLock lock(&mu_);
    disk_changed_ = true;
  }
  sequencer_.Submit(SnapshotDoneEvent{**written},
                    [](const absl::Status&, uint64_t) {});
}

bool StepQueue::RunStep(const FoldOrder& order) {
  WriteDueSnapshot(order.closed.fragment);
  run_.pruner.Prune(order.closed.fragment);
  const Instant begin = sequencer_.Now();
  // The step's buffers take the place of what the uploads left free in the
  // heap, instead of coming on top of it.
  malloc_trim(0);
  absl::StatusOr<VersionPublished> version = run_.aggregator->Step(order);
  while (absl::IsResourceExhausted(version.status())) {
    run_.pruner.MakeRoom(RoomFor(run_.StepBytes()));
    ServeKeeper();  // Unpinning a model may be what makes room.
    {
      MutexLock lock(&mu_);
      if (trouble_.empty()) {
        DILOCO_LOG(ERROR) << "the outer step waits for disk space round="
                          << order.closed.round << " error=\""
                          << version.status().message() << "\"";
      }
      trouble_ = std::string(version.status().message());
      if (!stopping_) wake_.WaitFor(&mu_, kStepRetry);
      if (stopping_) return false;
    }
    version = run_.aggregator->Step(order);
  }
  if (!version.ok()) {
    if (!absl::IsCancelled(version.status())) run_.Fatal(version.status());
    return false;
  }
  {
    MutexLock lock(&mu_);
    step_seconds_[version->fragment] =
        absl::ToDoubleSeconds(sequencer_.Now() - begin);
  }
  Publish(*version);
  run_.spools.Uncache(order.closed);
  run_.keeper.Audit(version->fragment);
  SummariseIfSealed();
  return true;
}

void StepQueue::Publish(const VersionPublished& version) {
  for (uint32_t f = 0; f < run_.options.layout.fragments.size(); ++f)
    stepped_.insert(f);
  {
    MutexLock lock(&mu_);
    if (!std::exchange(trouble_, "").empty()) {
      DILOCO_LOG(INFO)
          << "disk space is available; resuming the outer step round="
          << version.round;
    }
    // The round that opens next must find room beside what was just written.
    disk_changed_ = true;
  }
  sequencer_.Submit(FoldDoneEvent{version},
                    [this](const absl::Status& status, uint64_t) {
                      if (!status.ok() && !absl::IsUnavailable(status))
                        run_.Fatal(status);
                    });
}

void StepQueue::SummariseIfSealed() {
  const CoordinatorOptions& options = run_.options;
  if (!options.fs->Exists(
          JoinPath(options.state_dir, SegmentName(open_segment_ + 1))))
    return;
  const absl::StatusOr<JournalSummary> summary =
      SummariseJournal(options.fs, options.state_dir, run_.versions);
  open_segment_ = summary.ok() ? summary->end.segment : open_segment_ + 1;
  if (summary.ok()) return;
  DILOCO_LOG(ERROR) << "the journal cannot be read back error=\""
                    << summary.status().message() << "\"";
}

}  // namespace diloco
