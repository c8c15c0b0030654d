#include "coordinator/cli/round_text.h"

#include <cmath>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/utf8.h"
#include "coordinator/cli/format.h"

namespace diloco {
namespace {

std::string Share(double part, double whole) {
  return absl::StrFormat("%3.0f%%", 100 * part / whole);
}

}  // namespace

RoundTable::Totals TotalsOf(const v1::StatusResponse& status) {
  RoundTable::Totals totals = {status.train_tokens(), status.bytes_received(),
                               status.bytes_sent()};
  for (const v1::RoundStatus& round : status.rounds())
    totals.version += round.version();
  for (const v1::WorkerStatus& worker : status.workers()) {
    const v1::ProgressReport& beat = worker.progress();
    totals.workers[worker.name()] = {
        beat.train_seconds(), beat.transfer_seconds(), beat.wait_seconds()};
  }
  const v1::EvalStatus& eval = status.eval();
  totals.eval = {eval.version(), eval.loss(), eval.bits_per_byte()};
  return totals;
}

std::string RoundHeader(bool several) {
  const std::string legend =
      several ? "12/3 is round 12 of fragment 3, 12 that of fragment 0\n" : "";
  return legend +
         "round  tokens        updates  train   eval    bits/B  perpl.  "
         "tok/s   up       down     train/transfer/wait\n";
}

std::string RoundLine(const RoundRow& row) {
  // Round 12 of fragment 3 is 12/3.
  const std::string number =
      absl::StrCat(row.round, row.fragment > 0 ? absl::StrCat("/", row.fragment)
                                               : std::string());
  if (row.version == 0) {
    return absl::StrFormat("%5s  void: %s\n", number, row.void_reason);
  }
  std::string progress = FormatCount(row.folded_tokens);
  if (row.train_tokens > 0) {
    absl::StrAppend(&progress, "/", FormatCount(row.train_tokens));
  }
  const std::string updates =
      row.missing == 0
          ? absl::StrCat(row.updates)
          : absl::StrCat(row.updates, " of ", row.updates + row.missing);
  std::string eval = "-";
  std::string bits = "-";
  std::string perplexity = "-";
  if (row.eval_loss) {
    eval = absl::StrFormat("%.4f", *row.eval_loss);
    perplexity = absl::StrFormat("%.1f", std::exp(*row.eval_loss));
    if (row.bits_per_byte > 0) {
      bits = absl::StrFormat("%.3f", row.bits_per_byte);
    }
  }
  const std::string rate =
      row.seconds > 0
          ? FormatCount(static_cast<uint64_t>(row.tokens / row.seconds))
          : "-";
  const double busy =
      row.train_seconds + row.transfer_seconds + row.wait_seconds;
  const std::string shares =
      busy > 0 ? absl::StrCat(Share(row.train_seconds, busy), " ",
                              Share(row.transfer_seconds, busy), " ",
                              Share(row.wait_seconds, busy))
               : "-";
  const std::string up =
      row.measured ? FormatBytes(static_cast<double>(row.bytes_up)) : "-";
  const std::string down =
      row.measured ? FormatBytes(static_cast<double>(row.bytes_down)) : "-";
  std::string notes;
  for (const std::string& member : row.incomplete)
    absl::StrAppend(&notes, "; ", Printable(member));
  return absl::StrFormat(
      "%5s  %-12s  %-7s  %-6s  %-6s  %-6s  %-6s  %-6s  %-7s  %-7s  %s%s\n",
      number, progress, updates, FormatLoss(row.train_loss), eval, bits,
      perplexity, rate, up, down, shares, notes);
}

}  // namespace diloco
