// Judges a run's health from its journal records. The status, the page, the log
// and the metrics all show these findings.
#ifndef COORDINATOR_RUNTIME_HEALTH_H_
#define COORDINATOR_RUNTIME_HEALTH_H_

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "absl/time/time.h"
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
    kStuckWorker
  };
  static constexpr const char* kNames[] = {
      "diverging",   "not_advancing", "odd_worker", "disk",
      "certificate", "store",         "waiting",    "stuck_worker"};

  Kind kind = kDiverging;
  std::string worker;  // It is empty unless the finding is about one worker.
  std::string text;    // It gives the cause and what to do.
};

class Health {
 public:
  // A run that is idle for this long is not advancing.
  static constexpr absl::Duration kLongestIdle = absl::Minutes(10);

  // `vocab` is 0 for a model whose loss may be anything.
  explicit Health(int64_t vocab = 0);

  // Call it with each journal record in order. `state` already includes the
  // record.
  void Learn(const Fact& fact, const State& state);
  // Holds the conditions that the journal does not record.
  struct Host {
    // This says why the disk has no room for a round, or is empty.
    std::string no_room;
    absl::Duration certificate_left = absl::InfiniteDuration();
    // Every worker of a running run has been waiting or absent for this long.
    absl::Duration idle = absl::ZeroDuration();
    // This describes any trouble with the store, the aggregators or the
    // standby.
    std::string store = "";
    std::string waiting = "";  // See WaitingWatch::finding.
  };
  std::vector<HealthFinding> Findings(const Host& host) const;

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
    double lowest = 0;
    Streak odd;
  };

  // Returns why `loss` is too high compared with `lowest`, or "" if it is not.
  // It also updates `lowest`.
  std::string TooHigh(double loss, double& lowest) const;
  void Close(const RoundClosed& closed);
  // Returns how `member` differs from the others in its round, or "" if it does
  // not.
  std::string Oddity(const RoundMember& member, double peer_norm,
                     double peer_norm_per_lr, double peer_loss);

  double guessing_loss_;  // The loss of a uniform prediction.
  std::map<std::string, Worker> workers_;
  Streak training_, evaluation_;
  std::map<uint32_t, Streak> void_rounds_;  // By fragment.
  // Up to this round, losses may still come from the data before a change of
  // settings.
  uint64_t old_data_until_ = 0;
  double lowest_evaluation_ = 0;
  uint64_t evaluated_version_ = 0;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_HEALTH_H_
