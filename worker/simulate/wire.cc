#include "worker/simulate/wire.h"

#include <utility>

#include "coordinator/api/worker_api.h"

namespace diloco::sim {

Server::Server(FiberWorld* world)
    : world(world), group(world == nullptr ? 0 : world->NewGroup()) {}

void Server::Serve(std::shared_ptr<Coordinator> started) {
  coordinator = std::move(started);
  api = std::make_shared<WorkerApi>(coordinator.get(), this, this,
                                    world == nullptr ? Clock::Real() : world,
                                    /*streams=*/[] { return 1; });
}

absl::Status Server::Run(std::function<void()> task) {
  if (world == nullptr) {
    task();
  } else {
    world->Spawn(group, std::move(task));
  }
  return absl::OkStatus();
}

void AwaitedAnswer::Set(absl::StatusOr<std::string> what) {
  MutexLock lock(&mu_);
  if (!std::exchange(answered_, true)) value_ = std::move(what);
  changed_.SignalAll();
}

absl::StatusOr<std::string> AwaitedAnswer::Await(const Wire::Call& call) {
  std::optional<CallGroup::Member> member;
  if (call.group != nullptr) {
    member.emplace(call.group, [this] {
      Set(absl::CancelledError("ended by the caller"));
    });
  }
  MutexLock lock(&mu_);
  while (!answered_) {
    if (call.deadline == absl::InfiniteDuration()) {
      changed_.Wait(&mu_);
    } else if (changed_.WaitFor(&mu_, call.deadline) && !answered_) {
      return absl::DeadlineExceededError("no answer in time");
    }
  }
  return std::move(value_);
}

}  // namespace diloco::sim
