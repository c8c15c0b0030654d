// Converts the pieces that several messages share: fencing and digests. The
// decoders return INVALID_ARGUMENT for bytes of a wrong length.
#ifndef COMMON_WIRE_MESSAGE_CODEC_H_
#define COMMON_WIRE_MESSAGE_CODEC_H_

#include <optional>
#include <string>

#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "common/base/fencing.h"
#include "common/io/digest.h"
#include "common/wire/fields.h"
#include "diloco/v1/control.pb.h"

namespace diloco {

inline constexpr size_t kSessionBytes = 16;
inline constexpr size_t kLineageBytes = 16;
inline constexpr size_t kNonceBytes = 8;

DILOCO_FIELDS(Fencing, lineage, epoch, boot_nonce);
// Field lists check a fencing as DecodeFencing does.
absl::Status FromWire(const v1::Fencing& from, Fencing* to);

void EncodeFencing(const Fencing& fencing, v1::Fencing* out);
// An unset message is an empty Fencing (never joined). INVALID_ARGUMENT for
// wrong lengths.
absl::StatusOr<Fencing> DecodeFencing(const v1::Fencing& fencing);
// "lineage=0123abcd epoch=3 nonce=..." for messages and log lines.
std::string DescribeFencing(const Fencing& fencing);

// `what` names the field in the error.
absl::StatusOr<Digest> DecodeDigest(absl::string_view what,
                                    absl::string_view bytes);
// Absent when there are no bytes at all.
absl::StatusOr<std::optional<Digest>> DecodeOptionalDigest(
    absl::string_view what, absl::string_view bytes);

}  // namespace diloco

#endif  // COMMON_WIRE_MESSAGE_CODEC_H_
