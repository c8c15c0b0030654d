// Decides a round's deadline, and tells how much of it is left.
#ifndef COORDINATOR_CORE_DEADLINE_H_
#define COORDINATOR_CORE_DEADLINE_H_

#include <string>
#include <vector>

#include "coordinator/core/round_rules.h"

namespace diloco {

// Holds a deadline and the figures that it follows from.
struct Deadline {
  enum class Basis {
    kFixed,
    kSlowest,
    kMedian,
    kNobodyMeasured,
    kSomeUnmeasured,
    kEvaluationUnmeasured
  };
  // The shortest deadline that `auto` chooses.
  static constexpr absl::Duration kShortest = absl::Seconds(10);
  static constexpr absl::Duration kUnmeasured = absl::Minutes(10);
  // The largest number of workers for which `auto` waits for the slowest.
  static constexpr size_t kFewWorkers = 3;

  absl::Duration length;  // Whole milliseconds, as in the journal.
  Basis basis = Basis::kFixed;
  double finish = 0;     // The slowest or the median finish, in seconds.
  double deviation = 0;  // The median distance from the median, in seconds.
  bool raised_to_shortest = false;
  double after_void_rounds = 1;  // The length includes this factor.
  bool from_overheads = false;   // The finishes were measured, not predicted.
  bool with_evaluation = false;
  std::vector<std::string> lengthened_for = {};
};

// Returns `sync.deadline: auto` for the measured workers' finishes in seconds:
//
//   no worker         10 minutes
//   up to 3 workers   1.5 x the slowest
//   4 or more         the median + 4 deviations, within 1.2 to 2 x the median,
//                     so that one straggler does not stretch the round
Deadline AutoDeadline(const std::vector<double>& finishes);
// Returns that or the fixed deadline, doubled for each void round in a row.
Deadline DeadlineFor(const RoundContext& round,
                     const std::vector<double>& finishes);
// Lengthens an automatic deadline to 1.5 x this worker's finish.
void MakeRoomFor(const std::string& worker, double finish, Deadline& deadline);

// Returns the time until the open round's deadline. It is not positive once the
// deadline has passed.
absl::Duration DeadlineLeft(const RoundContext& round);

}  // namespace diloco

#endif  // COORDINATOR_CORE_DEADLINE_H_
