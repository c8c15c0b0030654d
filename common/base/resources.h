// How much of the machine this process may use. Under Slurm, Kubernetes or
// taskset that is less than the machine has.
#ifndef COMMON_BASE_RESOURCES_H_
#define COMMON_BASE_RESOURCES_H_

#include <cstdint>
#include <optional>
#include <string>

namespace diloco {

struct CgroupLimits {
  std::optional<double> cpus;
  std::optional<uint64_t> memory_bytes;
};
// The tightest limits of this process's control group and its ancestors, in
// version 1 or 2. `root` is the directory that holds proc/ and sys/.
CgroupLimits ReadCgroupLimits(const std::string& root = "");

// The smaller of the CPU affinity and the cgroup quota; at least 1.
int UsableCpus();
// What `threads: auto` means: UsableCpus(), or OMP_NUM_THREADS if that is less.
int AutoThreads();
// The smaller of the machine's memory with its swap, and the cgroup limit.
uint64_t UsableMemoryBytes();
uint64_t PeakResidentBytes();

}  // namespace diloco

#endif  // COMMON_BASE_RESOURCES_H_
