#include "common/base/shutdown.h"

#include <pthread.h>
#include <signal.h>
#include <unistd.h>

#include <chrono>
#include <condition_variable>
#include <mutex>
#include <thread>
#include <utility>

#include "common/base/clock.h"
#include "common/base/logging.h"

namespace diloco {
namespace {

// The same signal twice within that is one: timeout(1) sends its own to the
// process and to its group.
constexpr absl::Duration kTogether = absl::Milliseconds(500);

struct State {
  std::mutex mu;
  std::condition_variable cv;
  bool requested = false;
};

State& GetState() {
  static State* const state = new State;
  return *state;
}

}  // namespace

void RequestShutdown() {
  State& state = GetState();
  std::lock_guard<std::mutex> lock(state.mu);
  state.requested = true;
  state.cv.notify_all();
}

bool ShutdownRequested() {
  State& state = GetState();
  std::lock_guard<std::mutex> lock(state.mu);
  return state.requested;
}

bool WaitForShutdown(absl::Duration timeout) {
  State& state = GetState();
  std::unique_lock<std::mutex> lock(state.mu);
  return state.cv.wait_for(lock, absl::ToChronoNanoseconds(timeout),
                           [&] { return state.requested; });
}

void InstallShutdownHandler(std::function<void()> on_usr1) {
  ::signal(SIGPIPE, SIG_IGN);
  sigset_t signals;
  sigemptyset(&signals);
  sigaddset(&signals, SIGTERM);
  sigaddset(&signals, SIGINT);
  if (on_usr1) sigaddset(&signals, SIGUSR1);
  pthread_sigmask(SIG_BLOCK, &signals, nullptr);
  std::thread([signals, on_usr1 = std::move(on_usr1)] {
    int number = 0;
    int first = 0;
    Instant asked;
    while (sigwait(&signals, &number) == 0) {
      if (number == SIGUSR1) {
        on_usr1();
        continue;
      }
      const Instant now = Clock::Real()->Now();
      if (number == first && now - asked < kTogether) continue;
      if (first != 0) _exit(128 + number);
      first = number;
      asked = now;
      DILOCO_LOG(INFO) << "stopping signal=" << number
                       << " hint=\"a second signal exits immediately\"";
      RequestShutdown();
    }
  }).detach();
}

}  // namespace diloco
