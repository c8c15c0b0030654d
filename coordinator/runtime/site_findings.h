// Reports the sites on whose own validation data the model is getting worse.
#ifndef COORDINATOR_RUNTIME_SITE_FINDINGS_H_
#define COORDINATOR_RUNTIME_SITE_FINDINGS_H_

#include <vector>

#include "coordinator/runtime/health.h"

namespace diloco {

std::vector<HealthFinding> WorseningSites(const Policy& policy,
                                          const State& state);

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_SITE_FINDINGS_H_
