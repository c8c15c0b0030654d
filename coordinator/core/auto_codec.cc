#include "coordinator/core/auto_codec.h"

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "coordinator/core/parts.h"
#include "coordinator/core/soft.h"

namespace diloco {
namespace {

// Bytes of an update in one codec over those in another.
double Ratio(Codec codec, Codec of) {
  constexpr size_t kElements = 1 << 18;
  return static_cast<double>(EncodedBytes(codec, kElements)) /
         static_cast<double>(EncodedBytes(of, kElements));
}

}  // namespace

std::optional<UplinkChoice> ChooseUplink(const Policy& policy,
                                         const State& state, const Soft& soft) {
  if (!policy.up_auto) return std::nullopt;
  std::string slowest;
  double share = 0;  // Of the window that its upload would take in fp16.
  double upload = 0;
  Codec codec = Codec::kFp16;  // It came in.
  for (const auto& [name, worker] : state.workers) {
    if (worker.membership != Membership::kActive) continue;
    // The first parts of an upload bear all its latency, and overstate the
    // rest.
    if (IsPartlyUploaded(state, name)) return std::nullopt;
    const auto found = soft.workers.find(name);
    if (found == soft.workers.end() || found->second.step_seconds <= 0 ||
        !found->second.upload_codec.has_value()) {
      return std::nullopt;
    }
    const double own = found->second.upload_seconds /
                       (policy.interval * found->second.step_seconds);
    if (own <= 0) continue;
    // As if all had come in one codec.
    const double plain = own * Ratio(Codec::kFp16, *found->second.upload_codec);
    if (plain <= share) continue;
    slowest = name;
    share = plain;
    upload = found->second.upload_seconds;
    codec = *found->second.upload_codec;
  }
  if (slowest.empty()) return std::nullopt;
  UplinkChoice choice;
  choice.reason = absl::StrFormat(
      "the slowest upload, of %s, took %.3g s in %s, for %.3g s of training; "
      "as a share of that",
      slowest, upload, CodecName(codec),
      upload / share * Ratio(Codec::kFp16, codec));
  for (const Codec choosable : {Codec::kFp16, Codec::kInt8, Codec::kInt4}) {
    choice.codec = choosable;
    const double would = share * Ratio(choosable, Codec::kFp16);
    absl::StrAppendFormat(&choice.reason, " %s %.2g %%", CodecName(choosable),
                          100 * would);
    if (would <= kUploadShare) break;
  }
  absl::StrAppendFormat(&choice.reason, "; at most %g %% is wanted",
                        100 * kUploadShare);
  return choice;
}

}  // namespace diloco
