#include "coordinator/api/slot_queue.h"

#include <vector>

namespace diloco {

absl::Status SlotQueue::Add(Call call) {
  return Schedule({std::move(call), calls_++});
}

absl::Status SlotQueue::Schedule(Waiter waiter) {
  return executor_->Run([self = shared_from_this(),
                         waiter = std::move(waiter)] { self->Try(waiter); });
}

void SlotQueue::Try(Waiter waiter) {
  while (true) {
    const uint64_t freed = freed_;
    absl::StatusOr<BeginOutcome> outcome = waiter.call.begin();
    if (!outcome.ok() || !outcome->queued ||
        clock_->Now() >= waiter.call.until) {
      const bool waited = waiter.queued.has_value();
      const bool wants_slot =
          outcome.ok() && outcome->kind == UploadVerdict::Kind::kSend;
      waiter.call.answer(std::move(outcome), waited);
      if (waited && !wants_slot) SlotFreed();
      return;
    }
    MutexLock lock(&mu_);
    if (freed != freed_) continue;
    waiter.queued = *std::move(outcome);
    const std::pair key(waiter.call.fragment, waiter.number);
    waiters_.emplace(key, std::move(waiter));
    return;
  }
}

void SlotQueue::SlotFreed() {
  decltype(waiters_)::node_type next;
  {
    MutexLock lock(&mu_);
    ++freed_;
    if (waiters_.empty()) return;
    next = waiters_.extract(waiters_.begin());
  }
  const absl::Status scheduled = Schedule(next.mapped());
  if (!scheduled.ok()) next.mapped().call.answer(scheduled, /*waited=*/true);
}

void SlotQueue::Expire() {
  std::vector<Waiter> expired;
  {
    MutexLock lock(&mu_);
    const Instant now = clock_->Now();
    std::erase_if(waiters_, [&](const auto& entry) {
      if (entry.second.call.until > now) return false;
      expired.push_back(entry.second);
      return true;
    });
  }
  for (const Waiter& waiter : expired)
    waiter.call.answer(*waiter.queued, /*waited=*/true);
}

}  // namespace diloco
