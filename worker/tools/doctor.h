// Implements `diloco-worker doctor`, which checks that this machine can train.
#ifndef WORKER_TOOLS_DOCTOR_H_
#define WORKER_TOOLS_DOCTOR_H_

#include <string>

#include "worker/tools/island_flags.h"

namespace diloco {

struct DoctorArguments {
  std::string device = "auto";
  std::string scratch, coordinator, proxy;
  bool list = false;
  IslandFlags island;
};

// Returns the process's exit code.
int RunDoctor(const DoctorArguments& a);

}  // namespace diloco

#endif  // WORKER_TOOLS_DOCTOR_H_
