#include "coordinator/history/timeline.h"

#include <algorithm>
#include <cmath>
#include <utility>

namespace diloco {
namespace {

constexpr int kShareSteps = 'z' - 'a';

size_t Slot(int64_t bucket) {
  return (bucket % Timeline::kBuckets + Timeline::kBuckets) %
         Timeline::kBuckets;
}

// Returns how many seconds of a bucket lie between `from` and `to`.
double Overlap(size_t level, int64_t bucket, double from, double to) {
  const double width = Timeline::kBucketSeconds[level];
  const double begin = static_cast<double>(bucket) * width;
  return std::max(0.0, std::min(to, begin + width) - std::max(from, begin));
}

size_t LevelCovering(double span) {
  size_t level = 0;
  while (level + 1 < Timeline::kBucketSeconds.size() &&
         Timeline::kBucketSeconds[level] * (Timeline::kBuckets - 1) < span) {
    ++level;
  }
  return level;
}

// Refuses a time whose buckets could not be numbered.
double TimeOf(const nlohmann::json& json) {
  constexpr double kFurthestSeconds = 1e15;
  constexpr int kNumberOverflow = 406;  // nlohmann's id of the error.
  const double seconds = json;
  if (std::abs(seconds) <= kFurthestSeconds) return seconds;
  throw nlohmann::json::out_of_range::create(kNumberOverflow,
                                             "a time is out of range", &json);
}

}  // namespace

int64_t Timeline::NewestBucket(size_t level) const {
  return static_cast<int64_t>(end_ / kBucketSeconds[level]);
}

void Timeline::Advance(double now) {
  for (size_t level = 0; level < levels_.size(); ++level) {
    const int64_t before = NewestBucket(level);
    const auto after = static_cast<int64_t>(now / kBucketSeconds[level]);
    if (after == before) continue;
    // The wall clock may also have been set back.
    const int64_t stale = std::min(kBuckets, std::abs(after - before));
    for (auto& [worker, row] : levels_[level]) {
      for (int64_t i = 1; i <= stale; ++i) {
        row[Slot(std::min(before, after) + i)] = {};
      }
    }
    std::erase_if(levels_[level],
                  [](const auto& entry) { return entry.second == Row{}; });
  }
  if (levels_.back().empty()) start_ = now;
  end_ = now;
}

void Timeline::Add(const std::string& worker, double from, double to,
                   const ActivitySeconds& seconds) {
  if (to <= from) return;
  start_ = std::min(start_, from);
  for (size_t level = 0; level < levels_.size(); ++level) {
    Row& row = levels_[level][worker];
    const int64_t newest = NewestBucket(level);
    const int64_t first =
        std::max(newest - kBuckets + 1,
                 static_cast<int64_t>(from / kBucketSeconds[level]));
    for (int64_t bucket = first; bucket <= newest; ++bucket) {
      const double share = Overlap(level, bucket, from, to) / (to - from);
      for (size_t kind = 0; kind < seconds.size(); ++kind) {
        row[Slot(bucket)][kind] += static_cast<float>(share * seconds[kind]);
      }
    }
  }
}

ActivitySeconds Timeline::Recent(const std::string& worker, double span) const {
  ActivitySeconds sum = {};
  const size_t level = LevelCovering(span);
  const auto row = levels_[level].find(worker);
  if (row == levels_[level].end()) return sum;
  const int64_t newest = NewestBucket(level);
  for (int64_t bucket = newest; bucket > newest - kBuckets; --bucket) {
    const double share =
        Overlap(level, bucket, end_ - span, INFINITY) / kBucketSeconds[level];
    for (size_t kind = 0; kind < sum.size(); ++kind) {
      sum[kind] += share * row->second[Slot(bucket)][kind];
    }
  }
  return sum;
}

size_t Timeline::OverviewLevel() const { return LevelCovering(end_ - start_); }

nlohmann::json Timeline::LevelJson(size_t level) const {
  const int64_t first = NewestBucket(level) - kBuckets + 1;
  nlohmann::json rows = nlohmann::json::object();
  for (const auto& [worker, row] : levels_[level]) {
    std::string letters;
    for (int64_t bucket = first; bucket < first + kBuckets; ++bucket) {
      // Rounding the running sum keeps a full bucket exactly full.
      double share = 0;
      int steps = 0;
      for (const float seconds : row[Slot(bucket)]) {
        share = std::min(1.0, share + seconds / kBucketSeconds[level]);
        const int reached = static_cast<int>(std::lround(share * kShareSteps));
        letters +=
            static_cast<char>('a' + reached - std::exchange(steps, reached));
      }
    }
    rows[worker] = std::move(letters);
  }
  return {{"start", start_},
          {"end", end_},
          {"bucket_seconds", kBucketSeconds[level]},
          {"rows", std::move(rows)}};
}

nlohmann::json Timeline::ToJson() const {
  nlohmann::json json;
  for (size_t level = 0; level < levels_.size(); ++level) {
    json.push_back(LevelJson(level));
  }
  return json;
}

Timeline Timeline::FromJson(const nlohmann::json& json) {
  Timeline timeline;
  timeline.start_ = TimeOf(json.at(0).at("start"));
  timeline.end_ = TimeOf(json.at(0).at("end"));
  for (size_t level = 0; level < kBucketSeconds.size(); ++level) {
    const int64_t first = timeline.NewestBucket(level) - kBuckets + 1;
    for (const auto& entry : json.at(level).at("rows").items()) {
      Row& row = timeline.levels_[level][entry.key()];
      int64_t i = 0;
      for (const char letter : entry.value().get<std::string>()) {
        row[Slot(first + i / Activity::kKinds)][i % Activity::kKinds] =
            static_cast<float>(std::clamp(letter - 'a', 0, kShareSteps) *
                               kBucketSeconds[level] / kShareSteps);
        ++i;
      }
    }
  }
  return timeline;
}

}  // namespace diloco
