#include "common/base/shutdown.h"

#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/support/catch.h"

namespace diloco {
namespace {

// In a process of its own, as the handler stays.
template <typename F>
int ExitCodeOf(const F& child) {
  const pid_t pid = fork();
  if (pid == 0) {
    InstallShutdownHandler();
    child();
    _exit(0);
  }
  int status = 0;
  REQUIRE(waitpid(pid, &status, 0) == pid);
  return WIFEXITED(status) ? WEXITSTATUS(status) : -1;
}

void SendAndWait(int number) {
  kill(getpid(), number);
  sigset_t pending;
  do {
    sigpending(&pending);
  } while (sigismember(&pending, number) == 1);
}

TEST_CASE("a signal asks for the end, and a second one ends at once",
          "[.][forks]") {
  CHECK(ExitCodeOf([] {
          kill(getpid(), SIGTERM);
          while (!WaitForShutdown(absl::Seconds(1))) {
          }
        }) == 0);
  CHECK(ExitCodeOf([] {
          SendAndWait(SIGTERM);
          SendAndWait(SIGINT);
          while (true) pause();
        }) == 128 + SIGINT);
  // The same one counts again after a while.
  CHECK(ExitCodeOf([] {
          while (true) SendAndWait(SIGTERM);
        }) == 128 + SIGTERM);
}

TEST_CASE("the same signal twice at once, as timeout sends it, is one",
          "[.][forks]") {
  int code = 0;
  // A machine may stand still between the two.
  for (int tries = 0; tries < 5 && code != 128 + SIGINT; ++tries) {
    code = ExitCodeOf([] {
      SendAndWait(SIGTERM);
      SendAndWait(SIGTERM);
      SendAndWait(SIGINT);
      while (true) pause();
    });
  }
  CHECK(code == 128 + SIGINT);
}

}  // namespace
}  // namespace diloco
