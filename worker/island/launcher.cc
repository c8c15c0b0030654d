#include "worker/island/launcher.h"

#include <sys/prctl.h>
#include <sys/wait.h>
#include <sysexits.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <cstring>
#include <map>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "worker/island/job_secret.h"
#include "worker/island/socket.h"
#include "worker/sync/device_name.h"

namespace diloco {
namespace {

// The time that the other ranks get after the first has exited. Only a stopped
// rank needs all of it.
constexpr unsigned kStragglerSeconds = 5;
// Only a hung GPU takes this long to be counted.
constexpr unsigned kCountingSeconds = 1800;

[[noreturn]] void Supervise(std::map<pid_t, int> ranks, pid_t first,
                            const sigset_t& signals) {
  std::optional<int> code;
  while (!ranks.empty()) {
    int number = 0;
    sigwait(&signals, &number);
    if (number == SIGALRM) {
      for (const auto& [pid, rank] : ranks) kill(pid, SIGKILL);
    } else if (number != SIGCHLD && ranks.contains(first)) {
      kill(first, number);
    }
    int status = 0;
    for (pid_t pid = 0; (pid = waitpid(-1, &status, WNOHANG)) > 0;) {
      const auto ended = ranks.extract(pid);
      if (ended.empty() || code.has_value()) continue;
      alarm(kStragglerSeconds);
      code = WIFEXITED(status) ? WEXITSTATUS(status) : EX_TEMPFAIL;
      if (WIFSIGNALED(status)) {
        DILOCO_LOG(WARNING) << "rank " << ended.mapped()
                            << " was ended by signal " << WTERMSIG(status);
      }
    }
  }
  std::_Exit(code.value_or(EX_TEMPFAIL));
}

// A GPU that is taken or faulty counts too, so that its rank reports it.
int CountGpusFrom(const std::string& device) {
  const absl::StatusOr<GpuDriver> driver = CurrentGpuPlatform()->Driver();
  if (!driver.ok()) return 0;
  const int gpus =
      static_cast<int>(driver->gpus.size()) - GpuIndex(device).value_or(0);
  const bool falls_back_to_cpu =
      device == "auto" && gpus > 1 &&
      absl::IsFailedPrecondition(OpenDevice("cuda").status());
  return falls_back_to_cpu ? 0 : gpus;
}

// A child counts the GPUs, because a process that has used CUDA cannot fork its
// ranks.
int AutoRanks(const std::string& device) {
  if (device != "auto" && !GpuIndex(device).has_value()) return 1;
  const pid_t child = fork();
  if (child == 0) {
    alarm(kCountingSeconds);
    std::_Exit(std::clamp(CountGpusFrom(device), 1, UINT8_MAX));
  }
  int status = 0;
  const bool counted =
      child > 0 && waitpid(child, &status, 0) == child && WIFEXITED(status);
  return counted ? WEXITSTATUS(status) : 1;
}

}  // namespace

absl::StatusOr<Placement> LaunchRanks(Launcher launcher, const RankFlags& flags,
                                      const std::string& device) {
  (void)std::signal(SIGCHLD, SIG_DFL);  // SIGCHLD may be inherited as ignored.
  const int auto_ranks =
      flags.ranks == RankFlags::kAuto ? AutoRanks(device) : 1;
  ASSIGN_OR_RETURN(Placement place, FindPlacement(launcher, flags, auto_ranks));
  if (place.ranks > 1) {
    ASSIGN_OR_RETURN(place.secret, FindJobSecret(place));
  }
  if (!place.forks) return place;
  Socket listener;
  if (place.ranks == place.local_ranks) {
    ASSIGN_OR_RETURN(listener, Socket::Listen(/*loopback=*/true, 0));
    place.port = listener.LocalAddress().port;
  }
  sigset_t signals, before;
  sigemptyset(&signals);
  for (const int number : {SIGTERM, SIGINT, SIGUSR1, SIGCHLD, SIGALRM})
    sigaddset(&signals, number);
  sigprocmask(SIG_BLOCK, &signals, &before);
  const pid_t parent = getpid();
  pid_t first = 0;
  std::map<pid_t, int> ranks;
  for (; place.local_rank < place.local_ranks;
       ++place.local_rank, ++place.rank) {
    const pid_t pid = fork();
    if (pid < 0)
      return absl::UnavailableError(absl::StrCat(
          "cannot start rank ", place.rank, ": ", std::strerror(errno)));
    if (pid == 0) {
      prctl(PR_SET_PDEATHSIG, SIGKILL);
      if (getppid() != parent) std::_Exit(EX_TEMPFAIL);
      sigprocmask(SIG_SETMASK, &before, nullptr);
      place.listener = listener.Release();
      return place;
    }
    listener = Socket();  // Only rank 0 inherits it.
    if (first == 0) first = pid;
    ranks[pid] = place.rank;
  }
  Supervise(std::move(ranks), first, signals);
}

}  // namespace diloco
