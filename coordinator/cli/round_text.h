// The input and the text of the table of `watch --rounds`.
#ifndef COORDINATOR_CLI_ROUND_TEXT_H_
#define COORDINATOR_CLI_ROUND_TEXT_H_

#include <string>

#include "coordinator/history/round_table.h"
#include "diloco/v1/admin.pb.h"

namespace diloco {

RoundTable::Totals TotalsOf(const v1::StatusResponse& status);

// `several`: fragments, which the rows then name.
std::string RoundHeader(bool several);
std::string RoundLine(const RoundRow& row);

}  // namespace diloco

#endif  // COORDINATOR_CLI_ROUND_TEXT_H_
