// Defines the metrics that both daemons export about their own process.
#ifndef COMMON_METRICS_PROCESS_METRICS_H_
#define COMMON_METRICS_PROCESS_METRICS_H_

#include "common/metrics/metrics.h"

namespace diloco {

// Adds diloco_build_info and Prometheus's standard process_* metrics. Call it
// once at startup: the time of the call counts as the start of the process.
void AddProcessMetrics(MetricsRegistry* registry);

}  // namespace diloco

#endif  // COMMON_METRICS_PROCESS_METRICS_H_
