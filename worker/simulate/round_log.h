// The input and the text of a simulated run's table of rounds.
#ifndef WORKER_SIMULATE_ROUND_LOG_H_
#define WORKER_SIMULATE_ROUND_LOG_H_

#include <string>

#include "coordinator/history/round_table.h"
#include "coordinator/runtime/coordinator.h"

namespace diloco::sim {

// A line of rounds.json: the keys of `dilococtl watch --rounds --json`, and
// `digest`, `fragment` and `at` besides.
std::string SimulatedRoundJson(const RoundRow& row);
// For people.
std::string SimulatedRoundLine(const RoundRow& row);

RoundTable::Totals TotalsOf(const StatusReport& status);

}  // namespace diloco::sim

#endif  // WORKER_SIMULATE_ROUND_LOG_H_
