// The verdict on a run's health, from its journal records. The status, the
// page, the log and the metrics all show these findings.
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
  std::string worker;  // If the finding is about one.
  std::string text;    // The cause and the next step.
};

class Health {
 public:
  // A run that is idle for this long is not advancing.
  static constexpr absl::Duration kLongestIdle = absl::Minutes(10);

  // `vocab` is 0 for a model whose loss may be anything.
  explicit Health(int64_t vocab = 0);

  // Takes the records in order; `state` includes the record.
  void Learn(const Fact& fact, const State& state);
  // What the journal does not tell.
  struct Host {
    std::string no_room;  // Why the disk has no room for a round, if so.
    absl::Duration certificate_left = absl::InfiniteDuration();
    // For how long every worker of a running run has been waiting or absent.
    absl::Duration idle = absl::ZeroDuration();
    std::string store =
        "";  // Trouble with the store, aggregators or the standby.
    std::string waiting = "";  // As WaitingWatch::finding.
  };
  std::vector<HealthFinding> Findings(const Host& host) const;

 private:
  // Something that has been seen several times in a row, as last seen.
  struct Streak {
    int length = 0;
    std::string cause;

    // An empty cause ends the streak.
    void Note(std::string now);
  };
  struct Worker {
    double loss = 0;  // Of its latest update; 0 if it reports none.
    double lowest = 0;
    Streak odd;
  };

  // Why `loss` is too high after `lowest`, which it updates; empty if it is
  // not.
  std::string TooHigh(double loss, double& lowest) const;
  void Close(const RoundClosed& closed);
  // How `member` differs from the others in its round; empty if it does not.
  std::string Oddity(const RoundMember& member, double peer_norm,
                     double peer_norm_per_lr, double peer_loss);

  double guessing_loss_;  // That of a uniform prediction.
  std::map<std::string, Worker> workers_;
  Streak training_, evaluation_;
  std::map<uint32_t, Streak> void_rounds_;  // By fragment.
  // Up to this round, the losses may be those of other data.
  uint64_t old_data_until_ = 0;
  double lowest_evaluation_ = 0;
  uint64_t evaluated_version_ = 0;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_HEALTH_H_
