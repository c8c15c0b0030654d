#include "common/wire/protocol.h"

#include <algorithm>

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "common/base/version.h"
#include "common/model/inner_optimizers.h"
#include "common/tensor/codec.h"

namespace diloco {

ProtocolRange OurProtocol() {
  // eval: evaluates slices of theta when named. copy-digest: beats carry the
  // digest of the worker's copy.
  ProtocolRange ours = {
      .min = 2,
      .max = 2,
      .features = {"eval", "copy-digest", kRoundedEvalFeature, kFlattenFeature,
                   kBuffersApartFeature, kStoreFeature, kStagesFeature,
                   kExactSharesFeature, kTextFeature, kReportedWeightFeature}};
  for (const InnerOptimizer& optimizer : kInnerOptimizers) {
    if (&optimizer != &kDefaultOptimizer)
      ours.features.emplace_back(optimizer.name);
  }
  for (const Codec codec : kCodecs) {
    if (TraitsOf(codec).negotiated)
      ours.features.emplace_back(CodecName(codec));
  }
  return ours;
}

absl::StatusOr<uint32_t> AgreeOnProtocol(const ProtocolRange& ours,
                                         const ProtocolRange& theirs,
                                         const std::string& their_name,
                                         const std::string& their_build) {
  if (theirs.min == 0 || theirs.min > theirs.max) {
    return absl::InvalidArgumentError(
        absl::StrCat(their_name, " gives protocol versions ", theirs.min,
                     " to ", theirs.max, ", which is not a range"));
  }
  const uint32_t version = std::min(ours.max, theirs.max);
  if (version >= std::max(ours.min, theirs.min)) return version;
  return absl::FailedPreconditionError(absl::StrCat(
      their_name, " (build ", absl::CHexEscape(their_build),
      ") speaks protocol ", theirs.min, " to ", theirs.max,
      ", this side (build ", BuildVersion(), ") ", ours.min, " to ", ours.max,
      ": update ", theirs.max < ours.min ? their_name : "this side"));
}

}  // namespace diloco
