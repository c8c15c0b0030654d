// The settings, log, step count and clock of a process.
#include <fcntl.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <atomic>
#include <cmath>
#include <cstdarg>
#include <cstdio>
#include <cstdlib>
#include <ctime>

#include "tests/null_gpu/driver/null_gpu.h"

namespace null_gpu {
namespace {

std::atomic<int> steps_ended = 0;
thread_local time_t seconds_spent = 0;

// A forked child opens a file of its own.
int LogFile() {
  static pid_t owner = 0;
  static int file = -1;
  const char* directory = std::getenv("NULL_GPU_LOGS");
  if (owner != getpid() && directory != nullptr) {
    owner = getpid();
    const std::string path = directory + ("/" + std::to_string(owner));
    file = open(path.c_str(), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0644);
  }
  return file;
}

}  // namespace

double Setting(const char* name, double fallback) {
  const char* text = std::getenv(name);
  return text == nullptr ? fallback : std::strtod(text, nullptr);
}

void Log(const char* format, ...) {
  char line[512];
  va_list arguments;
  va_start(arguments, format);
  std::vsnprintf(line, sizeof(line), format, arguments);
  va_end(arguments);
  const auto lock = Lock();
  if (std::string_view(line).starts_with("invalid")) {
    std::fprintf(stderr, "null GPU: %s\n", line);
  }
  if (LogFile() >= 0) dprintf(LogFile(), "%s\n", line);
}

std::unique_lock<std::recursive_mutex> Lock() {
  static std::recursive_mutex mutex;
  return std::unique_lock(mutex);
}

void EndStep() { Log("step number=%d", ++steps_ended); }

bool FaultHasBegun(const char* name) {
  return steps_ended >= Setting(name, INFINITY);
}

void SpendTime(std::string_view kernel) {
  const char* slow = std::getenv("NULL_GPU_SLOW");
  // No delay of a busy host comes near this.
  if (slow != nullptr && kernel.find(slow) != kernel.npos) seconds_spent += 600;
}

extern "C" {

// Ends a step of a script, whose steps the driver cannot recognise.
void NullGpuEndStep() { EndStep(); }

int clock_gettime(clockid_t clock, timespec* time) noexcept {
  const int result = static_cast<int>(syscall(SYS_clock_gettime, clock, time));
  if (result == 0 && clock == CLOCK_MONOTONIC) time->tv_sec += seconds_spent;
  return result;
}

}  // extern "C"
}  // namespace null_gpu
