#include "coordinator/cli/tensorboard.h"

#include <bit>
#include <cmath>
#include <optional>

#include "absl/strings/match.h"
#include "common/base/little_endian.h"
#include "common/io/crc32c.h"
#include "tensorboard/event.pb.h"

namespace diloco {
namespace {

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

// Protobuf merges messages that follow each other, so the time can come last.
std::string FramedEvent(double unix_seconds, const tfevents::Event& event) {
  tfevents::Event stamp;
  stamp.set_wall_time(unix_seconds);
  return Framed(event.SerializeAsString() + stamp.SerializeAsString());
}

// Returns the content of the first frame, if that is whole.
std::optional<std::string> Unframed(absl::string_view file) {
  if (file.size() < kFrameBytes) return std::nullopt;
  const uint64_t size = LoadLe<uint64_t>(file.data());
  std::string bytes(file.substr(kFrameHeaderBytes, size));
  if (!absl::StartsWith(file, Framed(bytes))) return std::nullopt;
  return bytes;
}

void ApplyEvent(const tfevents::Event& event, TagCurves& curves) {
  if (event.has_session_log()) curves.clear();
  for (const tfevents::Summary::Value& value : event.summary().value()) {
    curves[std::string(value.tag())].emplace_back(event.step(),
                                                  value.simple_value());
  }
}

}  // namespace

std::string EventFileHeader(double unix_seconds) {
  tfevents::Event event;
  event.set_file_version("brain.Event:2");
  return FramedEvent(unix_seconds, event);
}

std::string ScalarEvent(double unix_seconds, uint64_t step,
                        const Scalars& scalars) {
  tfevents::Event event;
  event.set_step(step);
  tfevents::Summary* const summary = event.mutable_summary();
  for (const auto& [tag, number] : scalars) {
    if (std::isnan(number)) continue;
    tfevents::Summary::Value* const value = summary->add_value();
    value->set_tag(tag);
    value->set_simple_value(static_cast<float>(number));
  }
  return FramedEvent(unix_seconds, event);
}

std::string PurgeEvents(double unix_seconds) {
  tfevents::Event event;
  event.mutable_session_log()->set_status(
      tfevents::SessionLog::SESSION_STATUS_START);
  const std::string start = FramedEvent(unix_seconds, event);
  // TensorBoard does not take the first start that it sees for a restart.
  return start + start;
}

ParsedEvents ParseEvents(absl::string_view file) {
  ParsedEvents parsed;
  while (const auto bytes = Unframed(file.substr(parsed.good_bytes))) {
    tfevents::Event event;
    if (!event.ParseFromString(*bytes)) break;
    ApplyEvent(event, parsed.curves);
    parsed.good_bytes += kFrameBytes + bytes->size();
  }
  return parsed;
}

}  // namespace diloco
