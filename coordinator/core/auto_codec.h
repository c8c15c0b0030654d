// `sync.up: auto`: the encoding of updates that the slowest way up can bear, by
// what was measured. Pure; the coordinator asks after each version, while the
// setting is auto, and makes a change of settings of the answer.
#ifndef COORDINATOR_CORE_AUTO_CODEC_H_
#define COORDINATOR_CORE_AUTO_CODEC_H_

#include <optional>
#include <string>

#include "common/tensor/codec.h"
#include "coordinator/core/machine.h"

namespace diloco {

// Of a window's time, an upload may take so much.
inline constexpr double kUploadShare = 0.05;

struct UplinkChoice {
  Codec codec = Codec::kFp16;
  std::string reason;  // With figures.
};

// The first of fp16, int8 and int4 with which no worker's upload takes more
// than kUploadShare of `interval` steps of its own, else int4. Absent: the
// setting is not auto, or since the coordinator started some active worker's
// steps were not measured or nothing came from it, or no upload took any time.
std::optional<UplinkChoice> ChooseUplink(const Policy& policy,
                                         const State& state, const Soft& soft);

}  // namespace diloco

#endif  // COORDINATOR_CORE_AUTO_CODEC_H_
