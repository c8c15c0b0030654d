// The range of protocol versions that this build speaks, compared at join by
// both sides. The number grows when a message changes its meaning; an added
// optional thing gets a feature name instead.
#ifndef COMMON_WIRE_PROTOCOL_H_
#define COMMON_WIRE_PROTOCOL_H_

#include <cstdint>
#include <string>
#include <vector>

#include "absl/status/statusor.h"

namespace diloco {

struct ProtocolRange {
  uint32_t min = 0;
  uint32_t max = 0;
  std::vector<std::string> features;
};

// The worker evaluates a bf16 run's rounded model on any device.
inline constexpr char kRoundedEvalFeature[] = "rounded-eval";

// Features that change what a worker trains or sends.
inline constexpr char kFlattenFeature[] = "flatten";
inline constexpr char kBuffersApartFeature[] = "buffers-apart";
inline constexpr char kStoreFeature[] = "store";
inline constexpr char kStagesFeature[] = "stages";
inline constexpr char kExactSharesFeature[] = "exact-shares";
inline constexpr char kTextFeature[] = "text";
inline constexpr char kReportedWeightFeature[] = "reported-weight";

// What this build speaks.
ProtocolRange OurProtocol();

// The highest version both sides speak. INVALID_ARGUMENT: `theirs` is no range;
// FAILED_PRECONDITION: nothing in common; the text names both sides, their
// builds and which one to update.
absl::StatusOr<uint32_t> AgreeOnProtocol(const ProtocolRange& ours,
                                         const ProtocolRange& theirs,
                                         const std::string& their_name,
                                         const std::string& their_build);

}  // namespace diloco

#endif  // COMMON_WIRE_PROTOCOL_H_
