#include "coordinator/cli/tensorboard.h"

#include <bit>
#include <cmath>
#include <optional>

#include "absl/strings/match.h"
#include "common/base/little_endian.h"
#include "common/io/crc32c.h"
#include "google/protobuf/unknown_field_set.h"

namespace diloco {
namespace {

using WireField = google::protobuf::UnknownField;
using WireFields = google::protobuf::UnknownFieldSet;

// Field numbers of TensorFlow's Event, SessionLog, Summary and Summary.Value.
constexpr int kEventWallTime = 1;
constexpr int kEventStep = 2;
constexpr int kEventFileVersion = 3;
constexpr int kEventSummary = 5;
constexpr int kEventSessionLog = 7;
constexpr int kSessionStatus = 1;
constexpr int kSummaryValue = 1;
constexpr int kValueTag = 1;
constexpr int kValueSimple = 2;

constexpr int kStatusStart = 1;
constexpr size_t kFrameHeaderBytes = 12;
constexpr size_t kFrameBytes = 16;

std::string WithMaskedCrc(std::string bytes) {
  AppendLe<uint32_t>(&bytes, std::rotr(Crc32c(bytes), 15) + 0xa282ead8U);
  return bytes;
}

std::string Framed(const std::string& bytes) {
  std::string size;
  AppendLe<uint64_t>(&size, bytes.size());
  return WithMaskedCrc(size) + WithMaskedCrc(bytes);
}

std::string FramedEvent(double unix_seconds, WireFields& event) {
  event.AddFixed64(kEventWallTime, std::bit_cast<uint64_t>(unix_seconds));
  std::string bytes;
  event.SerializeToString(&bytes);
  return Framed(bytes);
}

// Returns the content of the first frame, if that is whole.
std::optional<std::string> Unframed(absl::string_view file) {
  if (file.size() < kFrameBytes) return std::nullopt;
  const uint64_t size = LoadLe<uint64_t>(file.data());
  std::string bytes(file.substr(kFrameHeaderBytes, size));
  if (!absl::StartsWith(file, Framed(bytes))) return std::nullopt;
  return bytes;
}

std::vector<const WireField*> FieldsOf(
    const WireFields& message, int number,
    WireField::Type type = WireField::TYPE_LENGTH_DELIMITED) {
  std::vector<const WireField*> found;
  for (int i = 0; i < message.field_count(); ++i) {
    const WireField& field = message.field(i);
    if (field.number() == number && field.type() == type)
      found.push_back(&field);
  }
  return found;
}

void ApplyEvent(const WireFields& event, TagCurves& curves) {
  if (!FieldsOf(event, kEventSessionLog).empty()) curves.clear();
  const auto steps = FieldsOf(event, kEventStep, WireField::TYPE_VARINT);
  const auto summaries = FieldsOf(event, kEventSummary);
  WireFields summary;
  if (steps.empty() || summaries.empty() ||
      !summary.ParseFromString(summaries[0]->length_delimited())) {
    return;
  }
  for (const WireField* field : FieldsOf(summary, kSummaryValue)) {
    WireFields value;
    if (!value.ParseFromString(field->length_delimited())) continue;
    const auto tags = FieldsOf(value, kValueTag);
    const auto numbers = FieldsOf(value, kValueSimple, WireField::TYPE_FIXED32);
    if (tags.empty() || numbers.empty()) continue;
    curves[std::string(tags[0]->length_delimited())].emplace_back(
        steps[0]->varint(), std::bit_cast<float>(numbers[0]->fixed32()));
  }
}

}  // namespace

std::string EventFileHeader(double unix_seconds) {
  WireFields event;
  event.AddLengthDelimited(kEventFileVersion, "brain.Event:2");
  return FramedEvent(unix_seconds, event);
}

std::string ScalarEvent(double unix_seconds, uint64_t step,
                        const Scalars& scalars) {
  WireFields summary;
  for (const auto& [tag, number] : scalars) {
    if (std::isnan(number)) continue;
    WireFields value;
    value.AddLengthDelimited(kValueTag, tag);
    value.AddFixed32(kValueSimple,
                     std::bit_cast<uint32_t>(static_cast<float>(number)));
    value.SerializeToString(summary.AddLengthDelimited(kSummaryValue));
  }
  WireFields event;
  event.AddVarint(kEventStep, step);
  summary.SerializeToString(event.AddLengthDelimited(kEventSummary));
  return FramedEvent(unix_seconds, event);
}

std::string PurgeEvents(double unix_seconds) {
  WireFields session;
  session.AddVarint(kSessionStatus, kStatusStart);
  WireFields event;
  session.SerializeToString(event.AddLengthDelimited(kEventSessionLog));
  const std::string start = FramedEvent(unix_seconds, event);
  // TensorBoard does not take the first start that it sees for a restart.
  return start + start;
}

ParsedEvents ParseEvents(absl::string_view file) {
  ParsedEvents parsed;
  while (const auto bytes = Unframed(file.substr(parsed.good_bytes))) {
    WireFields event;
    if (!event.ParseFromString(*bytes)) break;
    ApplyEvent(event, parsed.curves);
    parsed.good_bytes += kFrameBytes + bytes->size();
  }
  return parsed;
}

}  // namespace diloco
