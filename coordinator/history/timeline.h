// Records how each worker spent the last 2 minutes, 20 minutes, 2 hours and 24
// hours. Each of these zoom levels is a ring of time buckets.
#ifndef COORDINATOR_HISTORY_TIMELINE_H_
#define COORDINATOR_HISTORY_TIMELINE_H_

#include <array>
#include <cstdint>
#include <map>
#include <string>

#include "nlohmann/json.hpp"

namespace diloco {

struct Activity {
  enum Kind { kTraining, kTransfer, kWaiting, kOther, kUnreachable, kKinds };
  static constexpr const char* kNames[kKinds] = {
      "training", "transfer", "waiting", "other", "unreachable"};
};

using ActivitySeconds = std::array<double, Activity::kKinds>;

// Timeline is not thread-safe.
class Timeline {
 public:
  static constexpr int64_t kBuckets = 120;
  static constexpr std::array<double, 4> kBucketSeconds = {1, 10, 60, 720};

  // Moves the end of the timeline to `now`, and drops the rows that are then
  // empty.
  void Advance(double now);
  // Spreads `seconds` evenly over the time from `from` to `to`.
  void Add(const std::string& worker, double from, double to,
           const ActivitySeconds& seconds);
  // Returns the worker's time in each activity over the last `span` seconds.
  ActivitySeconds Recent(const std::string& worker, double span) const;

  // Returns the finest level that shows all that was recorded.
  size_t OverviewLevel() const;
  // Returns one zoom level as JSON. A worker's row is a string with one letter
  // per bucket and activity, oldest bucket first. 'a' to 'z' stand for shares
  // from 0 to 1.
  nlohmann::json LevelJson(size_t level) const;

  // FromJson throws nlohmann::json::exception for anything but ToJson's form.
  nlohmann::json ToJson() const;
  static Timeline FromJson(const nlohmann::json& json);

 private:
  using Cell = std::array<float, Activity::kKinds>;
  using Row = std::array<Cell, kBuckets>;

  // Buckets are numbered from the Unix epoch.
  int64_t NewestBucket(size_t level) const;

  double start_ = 0;
  double end_ = 0;
  std::array<std::map<std::string, Row>, kBucketSeconds.size()> levels_;
};

}  // namespace diloco

#endif  // COORDINATOR_HISTORY_TIMELINE_H_
