// Words a run's validation losses for commands and the model card.
#ifndef COORDINATOR_EXPORT_LOSS_TEXT_H_
#define COORDINATOR_EXPORT_LOSS_TEXT_H_

#include <string>

#include "diloco/v1/admin.pb.h"

namespace diloco {

// Returns, for example, "first 1.4000, best 1.2400 (version 32),
// newest 1.8600". A Python run may first evaluate after many rounds.
std::string LossesText(const v1::LossSummary& losses);

// Returns a warning if the model's loss is over 1% above the best, or else "".
std::string WorseThanBestText(const v1::ExportDescription& model);

}  // namespace diloco

#endif  // COORDINATOR_EXPORT_LOSS_TEXT_H_
