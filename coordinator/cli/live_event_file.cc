#include "coordinator/cli/live_event_file.h"

#include <algorithm>
#include <cmath>
#include <map>

#include "common/base/status_macros.h"

namespace diloco {

absl::Status LiveEventFile::Show(const std::vector<ScalarsAtStep>& points) {
  ASSIGN_OR_RETURN(const auto file, fs_->OpenForWrite(path_));
  ASSIGN_OR_RETURN(const uint64_t size, file->Size());
  // An earlier follower or an export has written the file.
  if (size != written_.good_bytes) {
    ASSIGN_OR_RETURN(const std::string bytes, ReadFile(fs_, path_));
    written_ = ParseEvents(bytes);
    RETURN_IF_ERROR(file->Truncate(written_.good_bytes));
  }
  std::string events;
  if (written_.good_bytes == 0) {
    events = EventFileHeader(points.front().unix_seconds);
  } else if (!IsContinuedBy(points)) {
    events = PurgeEvents(points.back().unix_seconds);
    written_.curves.clear();
  }
  events += TakeNewEvents(points);
  if (events.empty()) return absl::OkStatus();
  RETURN_IF_ERROR(file->WriteAt(written_.good_bytes, events));
  written_.good_bytes += events.size();
  return file->Sync();
}

bool LiveEventFile::IsContinuedBy(
    const std::vector<ScalarsAtStep>& points) const {
  TagCurves wanted;
  for (const ScalarsAtStep& point : points) {
    for (const auto& [tag, value] : point.scalars) {
      if (std::isnan(value)) continue;
      wanted[tag].emplace_back(point.step, static_cast<float>(value));
    }
  }
  return std::ranges::all_of(written_.curves, [&](const auto& entry) {
    const auto& [tag, curve] = entry;
    return tag == unstable_tag_ ||
           std::ranges::mismatch(curve, wanted[tag]).in1 == curve.end();
  });
}

std::string LiveEventFile::TakeNewEvents(
    const std::vector<ScalarsAtStep>& points) {
  std::string events;
  std::map<std::string, size_t> counts;
  for (const ScalarsAtStep& point : points) {
    Scalars added;
    for (const auto& [tag, value] : point.scalars) {
      if (std::isnan(value)) continue;
      auto& curve = written_.curves[tag];
      const bool is_new = tag == unstable_tag_
                              ? curve.empty() || point.step > curve.back().first
                              : ++counts[tag] > curve.size();
      if (!is_new) continue;
      curve.emplace_back(point.step, static_cast<float>(value));
      added.emplace_back(tag, value);
    }
    if (!added.empty()) {
      events += ScalarEvent(point.unix_seconds, point.step, added);
    }
  }
  return events;
}

}  // namespace diloco
