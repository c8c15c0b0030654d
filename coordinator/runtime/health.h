// Judges a run's health from its journal records. The status, the page, the log
// and the metrics all show these findings.
#ifndef COORDINATOR_RUNTIME_HEALTH_H_
#define COORDINATOR_RUNTIME_HEALTH_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "absl/time/time.h"
#include "coordinator/core/policy.h"
#include "coordinator/core/state.h"

namespace diloco {

struct HealthFinding {
  enum Kind {
    kDiverging,
    kNotAdvancing,
    kOddWorker,
    kDisk,
    kCertificate,
    kStore,
    kWaiting,
    kStuckWorker,
    kAbsentSite,
    kRepeatingData,
    kLostVersion,
    kValidationRising,
    kMixture,
    kUnusedGpu,
    kCheckpoint,
    kLaggingWorker,
    kText,
    kStall,
    kFailingJob,
    kSettings,
    kWorseningSite,
    kCollapsedExperts
  };
  static constexpr const char* kNames[] = {
      "diverging",      "not_advancing",
      "odd_worker",     "disk",
      "certificate",    "store",
      "waiting",        "stuck_worker",
      "absent_site",    "repeating_data",
      "lost_version",   "validation_rising",
      "mixture",        "unused_gpu",
      "checkpoint",     "lagging_worker",
      "text",           "stall",
      "failing_job",    "settings",
      "worsening_site", "collapsed_experts"};

  Kind kind = kDiverging;
  std::string worker;  // The worker concerned; empty unless there is just one.
  std::string text;    // The cause, and what to do.
  // The text and the cause, if a worker waits for one.
  std::map<std::string, std::string> wait_labels = {};

  // Advice does not make a run unhealthy.
  bool is_advice() const {
    return kind == kWaiting || kind == kAbsentSite || kind == kRepeatingData ||
           kind == kValidationRising || kind == kMixture ||
           kind == kLaggingWorker || kind == kSettings ||
           kind == kWorseningSite;
  }
};

// Returns the finding of a run that waits for disk space because of `cause`.
HealthFinding DiskFinding(const std::string& cause);

// Brings the finding of a stall up to date. The others may be old, because the
// thread that makes them may be the one that hangs.
void NoteStall(std::vector<HealthFinding>& findings);

// UntrainedModelAdvice and FleetSizeAdvice return advice if the settings were
// chosen for another run, or "".
std::string UntrainedModelAdvice(const Policy& policy, const State& state);
// `derived` names the keys that are `auto`.
std::string FleetSizeAdvice(const Policy& policy, const State& state,
                            const std::vector<std::string>& derived);

class Health {
 public:
  // A run that is idle for this long is not advancing.
  static constexpr absl::Duration kLongestIdle = absl::Minutes(10);

  // Call it with each journal record in order.
  void Learn(const Fact& fact);
  // Holds the conditions that the journal does not record.
  struct Host {
    // The reason why the run waits for disk space; empty if it does not.
    std::string no_room;
    absl::Duration certificate_left = absl::InfiniteDuration();
    // Every worker of a running run has been waiting or absent for this long.
    absl::Duration idle = absl::ZeroDuration();
    // A description of any problem with the store, the aggregators or the
    // standby.
    std::string store = "";
    std::string waiting = "";   // See WaitingWatch::finding.
    bool data_repeats = false;  // A finding says so.
  };
  std::vector<HealthFinding> Findings(const State& state,
                                      const Host& host) const;

 private:
  // Counts how many times in a row a problem has occurred, and keeps its latest
  // cause.
  struct Streak {
    int length = 0;
    std::string cause;

    // An empty cause ends the streak.
    void Note(std::string now);
  };
  struct Worker {
    double loss = 0;  // The latest update's loss, or 0 if it reports none.

    Streak odd;
  };

  void Close(const RoundClosed& closed);
  // Returns how `member` differs from the others in its round, or "" if it does
  // not.
  std::string Oddity(const RoundMember& member, double peer_norm,
                     double peer_norm_per_lr, double peer_loss);

  std::map<std::string, Worker> workers_;
  std::map<uint32_t, Streak> void_rounds_;  // The key is the fragment.
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_HEALTH_H_
