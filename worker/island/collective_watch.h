// Ends an island whose ranks hear each other but never finish a collective, as
// when the network between its nodes drops large packets. It runs on rank 0.
//
//   const CollectiveWatch::Operation watched(watch, "step");
//
// An operation may take twice island.timeout, and ten times as long as the
// longest of its kind or the longest step. The first of a kind may take any
// time to compute, so only the time that all ranks spend waiting in collectives
// counts, up to three times island.timeout.
#ifndef WORKER_ISLAND_COLLECTIVE_WATCH_H_
#define WORKER_ISLAND_COLLECTIVE_WATCH_H_

#include <map>
#include <string>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "common/base/mutex.h"
#include "worker/island/rank_links.h"

namespace diloco {

// Thread-safe, and never destroyed.
class CollectiveWatch {
 public:
  // The error includes `advice`, whose sentences each end with a space.
  CollectiveWatch(RankLinks& links, absl::Duration timeout,
                  std::string advice = "");

  // Something that all ranks do together, one at a time. `kind` is a noun.
  class Operation {
   public:
    Operation(CollectiveWatch& watch, std::string kind);
    ~Operation();
    Operation(const Operation&) = delete;
    Operation& operator=(const Operation&) = delete;

   private:
    CollectiveWatch& watch_;
  };

 private:
  // Lets one tick pass, and fails if the operation has then taken too long.
  absl::Status Tick();

  RankLinks& links_;
  const absl::Duration timeout_;
  const std::string advice_;
  Mutex mu_;
  std::string kind_ ABSL_GUARDED_BY(mu_);  // Empty between operations.
  // The durations add up ticks, so that a pause of the whole machine does not
  // count.
  absl::Duration taken_ ABSL_GUARDED_BY(mu_);
  absl::Duration all_waiting_ ABSL_GUARDED_BY(mu_);
  std::map<std::string, absl::Duration> longest_ ABSL_GUARDED_BY(mu_);
};

}  // namespace diloco

#endif  // WORKER_ISLAND_COLLECTIVE_WATCH_H_
