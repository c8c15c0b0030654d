// Converts the values that occur both in calls and in the journal. The two have
// their own messages for them, whose fields have the same names. Decoding
// returns INVALID_ARGUMENT for a digest of another length or an unknown codec.
#ifndef COMMON_WIRE_VALUE_FIELDS_H_
#define COMMON_WIRE_VALUE_FIELDS_H_

#include <cstdint>
#include <string>

#include "common/data/data_range.h"
#include "common/data/data_stage.h"
#include "common/protocol/offer.h"
#include "common/protocol/text_range.h"
#include "common/protocol/update_value.h"
#include "common/wire/fields.h"

namespace diloco {

inline void ToWire(const Digest& from, std::string* to) {
  *to = from.ToBytes();
}
inline absl::Status FromWire(const std::string& from, Digest* to) {
  ASSIGN_OR_RETURN(*to, Digest::FromBytes(from));
  return absl::OkStatus();
}

// Calls name a codec, and the journal numbers it.
inline void ToWire(Codec from, std::string* to) { *to = CodecName(from); }
inline absl::Status FromWire(const std::string& from, Codec* to) {
  ASSIGN_OR_RETURN(*to, ParseCodec(from));
  return absl::OkStatus();
}
inline void ToWire(Codec from, uint32_t* to) {
  *to = static_cast<uint32_t>(from);
}
inline absl::Status FromWire(uint32_t from, Codec* to) {
  ASSIGN_OR_RETURN(*to, CodecFromId(from));
  return absl::OkStatus();
}

DILOCO_FIELDS(Stretch, begin, version, round);
DILOCO_FIELDS(UpdateValue, base_version,
              (base_digest, CALLED, "base digest of the update"), bytes,
              (digest, CALLED, "digest of the update"), codec, tokens, steps,
              loss, lr_sum, data_end, stretches, grad_norm, steps_ahead);
DILOCO_FIELDS(OfferedPart, (digest, CALLED, "digest of a part"), norm);
DILOCO_FIELDS(DataRange, file, epoch, first, count);
DILOCO_FIELDS(DataGrant, first, ranges);
DILOCO_FIELDS(TextShard, piece, tokens, fingerprint);
DILOCO_FIELDS(TextRange, name, piece, page, offset, bytes);
DILOCO_FIELDS(StageSource, name, weight, id, sequences, files);
DILOCO_FIELDS(DataStage, begin, seq_len, seed, sources, exact);
template <typename Message>
absl::Status FromWire(const Message& from, DataStage* to) {
  RETURN_IF_ERROR(DecodeFields(from, to));
  if (IsValidStage(*to)) return absl::OkStatus();
  return absl::InvalidArgumentError("a stage of the data has no valid mixture");
}

}  // namespace diloco

#endif  // COMMON_WIRE_VALUE_FIELDS_H_
