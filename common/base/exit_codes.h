// Maps the cause of a failure to an exit code, for all programs
// (docs/operations.md#exit-codes).
#ifndef COMMON_BASE_EXIT_CODES_H_
#define COMMON_BASE_EXIT_CODES_H_

#include "absl/status/status.h"

namespace diloco {

inline constexpr int kExitOk = 0;
inline constexpr int kExitFailed = 1;
inline constexpr int kExitUsage = 2;
inline constexpr int kExitRefused = 3;
inline constexpr int kExitIncompatible = 4;
inline constexpr int kExitTemporary = 75;

// One status can mean different things. ALREADY_EXISTS is a name in use to a
// worker, for example, and an output that is in the way to a tool.
enum class ExitingProgram {
  kWorker,
  kTool,
  kControl,
  kCoordinator,
  kAggregator
};
int ExitCodeFor(ExitingProgram program, const absl::Status& status);

// Returns the code of a coordinator whose state is damaged or superseded: 1,
// unless a supervisor that restarts after 1 has set DILOCO_DAMAGE_EXIT_CODE.
int ExitCodeOfDamage();

}  // namespace diloco

#endif  // COMMON_BASE_EXIT_CODES_H_
