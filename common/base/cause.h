// Types the errors on which a caller acts differently than on others with their
// code. A cause travels with its status through WithContext and over gRPC.
#ifndef COMMON_BASE_CAUSE_H_
#define COMMON_BASE_CAUSE_H_

#include <string>

#include "absl/status/status.h"
#include "absl/strings/cord.h"

namespace diloco {

// The numbers are those of ErrorDetails.Cause in control.proto, and of Cause in
// the Python package.
enum class Cause : char {
  kNone = 0,
  kRecovering = 1,  // The caller waits, whatever its connect_timeout.
  kStaleJoin = 2,   // A repeated join's session has ended. A new attempt works.
  kOtherRun = 3,    // The worker's scratch directory is not of this run.
  kScratchLocked = 4,
  kMalformedTensors = 5,
  kTensorsDiffer = 6,
  // The tensors differ, and the run lacks some of the worker's.
  kExtraTensors = 7,
};

inline constexpr char kCausePayload[] = "diloco/cause";

inline absl::Status WithCause(Cause cause, absl::Status status) {
  if (cause != Cause::kNone)
    status.SetPayload(kCausePayload,
                      absl::Cord(std::string(1, static_cast<char>(cause))));
  return status;
}

inline Cause CauseOf(const absl::Status& status) {
  const auto payload = status.GetPayload(kCausePayload);
  return payload.has_value() ? static_cast<Cause>((*payload)[0]) : Cause::kNone;
}

}  // namespace diloco

#endif  // COMMON_BASE_CAUSE_H_
