#include "coordinator/runtime/text_findings.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/strip.h"
#include "coordinator/core/stuck_workers.h"
#include "coordinator/core/text_pieces.h"

namespace diloco {
namespace {

// A worker's trouble begins with the name of its text. Other texts may only be
// queued behind that one.
HealthFinding OfWait(const Policy& policy, const std::string& worker,
                     const TextReport& report,
                     const std::vector<uint32_t>& awaited) {
  const auto name = [&](uint32_t piece) { return (*policy.files)[piece].name; };
  const auto failed = [&](uint32_t piece) {
    return std::ranges::count(report.failed, piece) > 0;
  };
  const uint32_t piece = std::ranges::max(awaited, {}, [&](uint32_t one) {
    return std::pair(failed(one), report.trouble.starts_with(name(one) + ": "));
  });
  const bool slow = report.trouble.empty();
  absl::string_view cause = report.trouble;
  absl::ConsumePrefix(&cause, name(piece) + ": ");
  return {HealthFinding::kText,
          worker,
          absl::StrCat("worker ", worker, " waits for the text \"", name(piece),
                       "\": ",
                       slow ? "it is fetched and tokenized too slowly. Check "
                              "that site's link to the "
                              "hub or the coordinator, and its free cores"
                            : cause),
          {{"text", name(piece)},
           {"cause", slow            ? "slow"
                     : failed(piece) ? "damaged"
                                     : "unavailable"}}};
}

}  // namespace

void TextFindings::Observe(const Policy& policy, const State& state,
                           const Soft& soft,
                           const std::vector<WorkerReport>& workers,
                           Instant now) {
  std::map<std::string, Instant> before = std::exchange(waits_since_, {});
  std::erase_if(excused_,
                [&](const std::string& name) { return !IsStuck(soft, name); });
  findings_.clear();
  for (const WorkerReport& worker : workers) {
    if (state.finished || !worker.progress.text.has_value() ||
        (worker.membership != "active" && worker.membership != "suspect"))
      continue;
    const TextReport& report = *worker.progress.text;
    const std::vector<uint32_t> awaited =
        AwaitedPieces(policy, state, soft, worker.name);
    if (!awaited.empty() &&
        (before.contains(worker.name) || worker.progress.state == "waiting")) {
      const Instant since = waits_since_[worker.name] =
          before.emplace(worker.name, now).first->second;
      excused_.insert(worker.name);
      if (!report.trouble.empty() || now - since >= kSlowAfter)
        findings_.push_back(OfWait(policy, worker.name, report, awaited));
    } else if (!report.trouble.empty()) {
      findings_.push_back(
          {HealthFinding::kText, worker.name,
           absl::StrCat("worker ", worker.name,
                        " cannot prepare some of the text, and keeps trying: ",
                        report.trouble)});
    }
  }
}

}  // namespace diloco
