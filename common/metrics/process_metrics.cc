#include "common/metrics/process_metrics.h"

#include <dirent.h>
#include <sys/resource.h>
#include <unistd.h>

#include <cmath>
#include <cstdio>

#include "common/base/clock.h"
#include "common/base/version.h"

namespace diloco {
namespace {

double CpuSeconds() {
  rusage usage = {};
  if (getrusage(RUSAGE_SELF, &usage) != 0) return NAN;
  return absl::ToDoubleSeconds(absl::DurationFromTimeval(usage.ru_utime) +
                               absl::DurationFromTimeval(usage.ru_stime));
}

double ResidentBytes() {
  std::FILE* const file = std::fopen("/proc/self/statm", "re");
  if (file == nullptr) return NAN;
  double pages = 0;
  const bool parsed = std::fscanf(file, "%*s %lf", &pages) == 1;
  std::fclose(file);
  return parsed ? pages * static_cast<double>(sysconf(_SC_PAGESIZE)) : NAN;
}

double OpenDescriptors() {
  DIR* const dir = opendir("/proc/self/fd");
  if (dir == nullptr) return NAN;
  int entries = 0;
  while (readdir(dir) != nullptr) ++entries;
  closedir(dir);
  return entries - 3;  // Leaves out ".", ".." and the directory's own.
}

}  // namespace

void AddProcessMetrics(MetricsRegistry* registry) {
  const double started =
      absl::ToDoubleSeconds(Clock::Real()->WallTime() - absl::UnixEpoch());
  registry->AddCollector([started]() -> std::vector<CollectedMetric> {
    return {
        {"diloco_build_info",
         "Always 1. The label is the program's version.",
         {{1, {{"version", BuildVersion()}}}}},
        {"process_start_time_seconds",
         "Unix time at which the process started.",
         {{started}}},
        {"process_cpu_seconds_total",
         "User and system CPU time that the process has used.",
         {{CpuSeconds()}}},
        {"process_resident_memory_bytes",
         "Resident memory of the process, including mapped files.",
         {{ResidentBytes()}}},
        {"process_open_fds", "Open file descriptors.", {{OpenDescriptors()}}},
        {"process_max_fds",
         "Limit on open file descriptors.",
         {{static_cast<double>(sysconf(_SC_OPEN_MAX))}}},
    };
  });
}

}  // namespace diloco
