// Defines the schedule of the inner learning rate. Workers follow it, and a
// cooldown starts from its value.
#ifndef COMMON_CONFIG_LEARNING_RATE_H_
#define COMMON_CONFIG_LEARNING_RATE_H_

#include <utility>

#include "common/config/run_settings.h"

namespace diloco {

// The values of train.schedule.shape.
inline constexpr std::pair<const char*, ScheduleShape> kScheduleShapes[] = {
    {"wsd", ScheduleShape::kWsd},
    {"cosine", ScheduleShape::kCosine},
    {"linear", ScheduleShape::kLinear},
    {"constant", ScheduleShape::kConstant}};

// Returns the rate at `progress` (folded tokens / train.tokens; 0 to 1, more
// counts as 1). Warm-up is linear from 0 over train.warmup_tokens. Then, with
// `min` = train.min_lr as a factor of the peak:
//   constant  the peak
//   cosine    half a cosine from the peak to min at the end
//   linear    a line from the peak to min at the end
//   wsd       the peak, then a line to min over the last decay_share
double LearningRate(const TrainSettings& train, double progress);

}  // namespace diloco

#endif  // COMMON_CONFIG_LEARNING_RATE_H_
