#include "worker/tools/tool.h"

#include <cstdio>

#include "absl/strings/str_format.h"
#include "worker/sync/gpu_fault.h"

namespace diloco {

int ExitCodeOfTool(const absl::Status& status) {
  return IsGpuFault(status) ? kExitTemporary
                            : ExitCodeFor(ExitingProgram::kTool, status);
}

void GivenFlags::WarnIfSet(const std::vector<const char*>& unused,
                           absl::string_view when) const {
  for (const char* name : unused) {
    if (!WasSet(name)) continue;
    absl::FPrintF(stderr, "%s: --%s has no effect %s\n", command, name, when);
  }
}

}  // namespace diloco
