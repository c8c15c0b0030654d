#include "worker/simulate/round_log.h"

#include <algorithm>
#include <numbers>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"

namespace diloco::sim {

std::string SimulatedRoundJson(const RoundRow& row) {
  nlohmann::ordered_json json = RoundJson(row);
  json["digest"] = row.digest.ToHex();
  json["at"] = row.at;
  return json.dump();
}

std::string SimulatedRoundLine(const RoundRow& row) {
  const std::string at =
      absl::StrCat("at ", absl::FormatDuration(absl::Trunc(
                              absl::Seconds(row.at), absl::Milliseconds(100))));
  if (row.version == 0) {
    return absl::StrFormat("round %d | void: %s | %s", row.round,
                           row.void_reason, at);
  }
  std::string line = absl::StrFormat(
      "round %d | %.1f%% of the tokens | %d updates", row.round,
      100.0 * static_cast<double>(row.folded_tokens) /
          static_cast<double>(std::max<uint64_t>(1, row.train_tokens)),
      row.updates);
  if (row.missing > 0) absl::StrAppend(&line, ", ", row.missing, " missing");
  for (const std::string& member : row.incomplete)
    absl::StrAppend(&line, ", ", member);
  absl::StrAppend(&line, absl::StrFormat(" | train %.4f", row.train_loss));
  if (row.eval_loss.has_value()) {
    absl::StrAppend(&line, absl::StrFormat(" | eval %.4f", *row.eval_loss));
    if (row.bits_per_byte > 0) {
      absl::StrAppend(&line,
                      absl::StrFormat(", %.3f bits/byte", row.bits_per_byte));
    }
  }
  return absl::StrCat(line, " | ", at);
}

RoundTable::Totals TotalsOf(const StatusReport& status) {
  RoundTable::Totals totals = {status.train_tokens, status.bulk_bytes_received,
                               status.bulk_bytes_sent};
  for (const WorkerReport& worker : status.workers) {
    const ProgressReport& beat = worker.progress;
    totals.workers[worker.name] = {beat.train_seconds, beat.transfer_seconds,
                                   beat.wait_seconds};
  }
  if (const auto& eval = status.eval) {
    const double bytes = status.bytes_per_token;
    totals.eval = {eval->version, eval->loss,
                   bytes > 0 ? eval->loss / std::numbers::ln2 / bytes : 0};
  }
  return totals;
}

}  // namespace diloco::sim
