// Decides what a worker does when it cannot read the run's text.
#ifndef WORKER_DATA_READ_FAILURE_H_
#define WORKER_DATA_READ_FAILURE_H_

#include "absl/status/status.h"
#include "absl/time/time.h"

namespace diloco {

struct ReadVerdict {
  enum Action {
    kWait,       // The cause may pass.
    kEndWorker,  // The cause lies with this site.
    kFailPiece,  // The cause lies in a file.
  };
  Action action = kWait;
  absl::Status status;  // The failure, with its remedy.
  absl::Duration pause = absl::ZeroDuration();
};

// `failing` is how long this read has been failing. `has_worked` says whether
// this process has ever read from the same text.
ReadVerdict JudgeReadFailure(const absl::Status& status, absl::Duration failing,
                             bool has_worked);

// Returns whether the cause lies in a file.
bool IsDamage(const absl::Status& status);

}  // namespace diloco

#endif  // WORKER_DATA_READ_FAILURE_H_
