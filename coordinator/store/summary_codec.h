// A JournalSummary as bytes. Only the release that wrote them reads them.
#ifndef COORDINATOR_STORE_SUMMARY_CODEC_H_
#define COORDINATOR_STORE_SUMMARY_CODEC_H_

#include <string>

#include "coordinator/store/journal_summary.h"

namespace diloco {

std::string EncodeSummary(const JournalSummary& summary);
absl::StatusOr<JournalSummary> DecodeSummary(absl::string_view bytes);

// Appends the digest that ends a summary. EncodeSummary does so by itself.
std::string SealSummary(absl::string_view content);

}  // namespace diloco

#endif  // COORDINATOR_STORE_SUMMARY_CODEC_H_
