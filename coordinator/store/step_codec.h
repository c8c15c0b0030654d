// Stores a StepSpec in the journal's record of a closed round. The rules that
// release 0.2.0 knows keep its numbered fields; all others are stored by name.
#ifndef COORDINATOR_STORE_STEP_CODEC_H_
#define COORDINATOR_STORE_STEP_CODEC_H_

#include <cstdint>

#include "absl/status/status.h"
#include "coordinator/core/step_spec.h"
#include "diloco/v1/journal.pb.h"

namespace diloco {

// Flags that are added to the type of a record that names a rule or restarts
// the schedule, or that takes part of a step. A release that would ignore those
// fields then refuses the record instead of taking another step.
inline constexpr uint32_t kNamedRulesFlag = 256;
inline constexpr uint32_t kPartialStepFlag = 512;
inline constexpr uint32_t kStepFlags = kNamedRulesFlag | kPartialStepFlag;
uint32_t StepFlagsOf(const v1::Record& record);

void ToWire(const StepSpec& step, v1::RoundClosedFact* out);
// Returns DATA_LOSS for a number that no release writes.
absl::Status FromWire(const v1::RoundClosedFact& in, StepSpec* step);

}  // namespace diloco

#endif  // COORDINATOR_STORE_STEP_CODEC_H_
