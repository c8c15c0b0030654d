#include "coordinator/cli/tensorboard.h"

#include <bit>
#include <cmath>

#include "common/io/crc32c.h"
#include "google/protobuf/unknown_field_set.h"

namespace diloco {
namespace {

using WireFields = google::protobuf::UnknownFieldSet;

// Field numbers of TensorFlow's Event, Summary and Summary.Value.
constexpr int kEventWallTime = 1;
constexpr int kEventStep = 2;
constexpr int kEventFileVersion = 3;
constexpr int kEventSummary = 5;
constexpr int kSummaryValue = 1;
constexpr int kValueTag = 1;
constexpr int kValueSimple = 2;

std::string LittleEndian(uint64_t value, int bytes) {
  std::string out;
  for (int i = 0; i < bytes; ++i) out += static_cast<char>(value >> (8 * i));
  return out;
}

std::string WithMaskedCrc(const std::string& bytes) {
  return bytes + LittleEndian(std::rotr(Crc32c(bytes), 15) + 0xa282ead8U, 4);
}

std::string FramedEvent(double unix_seconds, WireFields& event) {
  event.AddFixed64(kEventWallTime, std::bit_cast<uint64_t>(unix_seconds));
  std::string bytes;
  event.SerializeToString(&bytes);
  return WithMaskedCrc(LittleEndian(bytes.size(), 8)) + WithMaskedCrc(bytes);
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

}  // namespace diloco
