// Puts the decisions about rounds into words, for the journal, the log and the
// workers. No decision depends on them.
#ifndef COORDINATOR_CORE_ROUND_WORDING_H_
#define COORDINATOR_CORE_ROUND_WORDING_H_

#include <string>
#include <vector>

#include "coordinator/core/eligibility.h"
#include "coordinator/core/round_closing.h"
#include "coordinator/core/round_plan.h"

namespace diloco {

// The most workers that a notice names. The limit exists because every worker
// is sent its own notice.
inline constexpr size_t kMostNamed = 8;

// Returns "a, b and c", or "nobody".
std::string NameList(const std::vector<std::string>& names);
// Returns "round 5", or "round 5 of fragment 2" if fragments are reported
// apart.
std::string RoundName(const RoundContext& round, uint64_t number);

std::string HoldText(const RoundContext& round, Hold hold);
std::string DeadlineText(const Deadline& deadline);
std::vector<RoundOpened::Skipped> SkippedTexts(const RoundContext& round,
                                               const Eligibility& eligibility,
                                               const RoundPlan& plan);
std::string OpenedText(const RoundContext& round, const RoundOpened& opened,
                       const Deadline& deadline);
std::string MidRoundText(const MidRoundPlan& plan);
std::string VerdictText(const RoundContext& round, const RoundVerdict& verdict);
// Returns the clauses that follow the verdict of a round that closes.
std::string AbsenteesText(const RoundContext& round, const RoundClosed& closed);

}  // namespace diloco

#endif  // COORDINATOR_CORE_ROUND_WORDING_H_
