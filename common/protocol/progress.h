// A lease's progress never goes back, even if the learning-rate schedule starts
// again. Each restart adds kProgressPerSchedule to it, and the remainder is the
// share of the current schedule that is done.
#ifndef COMMON_PROTOCOL_PROGRESS_H_
#define COMMON_PROTOCOL_PROGRESS_H_

#include <cmath>

namespace diloco {

// The value leaves room for the steps that a worker takes past a schedule's
// end.
inline constexpr double kProgressPerSchedule = 16;

inline double ShareOfSchedule(double progress) {
  return std::fmod(progress, kProgressPerSchedule);
}

}  // namespace diloco

#endif  // COMMON_PROTOCOL_PROGRESS_H_
