#include "common/io/mapped_read.h"

#include <csetjmp>
#include <csignal>

#include "common/base/logging.h"

namespace diloco {
namespace {

// Where this thread goes on when a page is gone; null: it reads none.
thread_local sigjmp_buf* way_out = nullptr;

void OnBusError(int signal) {
  if (way_out != nullptr) siglongjmp(*way_out, 1);
  // The access is made again, and ends the process.
  std::signal(signal, SIG_DFL);
}

bool HandleBusErrors() {
  struct sigaction action = {};
  action.sa_handler = OnBusError;
  // Not blocked in the handler, which is not always returned from.
  action.sa_flags = SA_NODEFER;
  return sigaction(SIGBUS, &action, nullptr) == 0;
}

}  // namespace

bool ReadMapped(absl::FunctionRef<void()> read) {
  static const bool handled = HandleBusErrors();
  DILOCO_CHECK(handled);
  sigjmp_buf here;
  if (sigsetjmp(here, /*savemask=*/0) != 0) {
    way_out = nullptr;
    // ThreadSanitizer blocks the signal in its handler despite SA_NODEFER.
    sigset_t bus;
    sigemptyset(&bus);
    sigaddset(&bus, SIGBUS);
    pthread_sigmask(SIG_UNBLOCK, &bus, nullptr);
    return false;
  }
  way_out = &here;
  read();
  way_out = nullptr;
  return true;
}

}  // namespace diloco
