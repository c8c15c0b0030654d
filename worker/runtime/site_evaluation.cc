#include "worker/runtime/site_evaluation.h"

#include <algorithm>
#include <cmath>

#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "worker/runtime/evaluation.h"

namespace diloco {

void SiteEvaluator::Reset() {
  wanted_.reset();
  evaluated_.reset();
  unsent_.reset();
}

bool SiteEvaluator::IsDue(const RunView& view, const BatchSource& data) {
  // A newer view shows that the coordinator answers again.
  if (unsent_.has_value() && unsent_->revision != view.revision)
    Send(*unsent_, view);
  if (view.site_eval.has_value()) wanted_ = view.site_eval;
  if (!wanted_.has_value() || !data.validation.has_value() ||
      SequencesOf(*data.validation, s_.joined.settings.train.seq_len) == 0 ||
      evaluated_ == wanted_->version)
    return false;
  const std::vector<uint64_t> versions = wanted_->versions.empty()
                                             ? std::vector{wanted_->version}
                                             : wanted_->versions;
  return std::ranges::equal(versions, s_.local.fragments,
                            [](uint64_t version, const HeldFragment& held) {
                              return held.version == version;
                            });
}

absl::Status SiteEvaluator::Evaluate(const RunView& view,
                                     const BatchSource& data) {
  if (!wanted_.has_value() || !data.validation.has_value())
    return absl::InternalError("no evaluation on private text is due");
  EvalView all = *wanted_;
  all.windows = SequencesOf(*data.validation, s_.joined.settings.train.seq_len);
  ASSIGN_OR_RETURN(const LossSum sum,
                   EvaluateSequences(s_, *data.validation, all));
  evaluated_ = all.version;
  const double loss = sum.loss_sum / static_cast<double>(sum.tokens);
  s_.metrics.validation_loss->Set(loss);
  Log(view, all.version, loss);
  Send({all.version, sum}, view);
  return absl::OkStatus();
}

// A failed report does not stop training.
void SiteEvaluator::Send(Result result, const RunView& view) {
  result.revision = view.revision;
  unsent_ = result;
  if (s_.link->away()) return;
  const absl::Status status =
      s_.options.port->ReportEval(result.version, kPrivateTextSlice,
                                  result.sum.loss_sum, result.sum.tokens);
  if (!absl::IsUnavailable(status) && !absl::IsDeadlineExceeded(status))
    unsent_.reset();
  if (status.ok()) return;
  DILOCO_LOG(DEBUG) << "the validation loss was not recorded version="
                    << result.version << " error=\"" << status.message()
                    << "\"";
}

void SiteEvaluator::Log(const RunView& view, uint64_t version, double loss) {
  constexpr uint64_t kLogEvery = 5;
  const SiteLosses before =
      view.site_losses.value_or(SiteLosses{.first = loss, .best = loss});
  unlogged_ = absl::StrFormat(
      "validation on this site's text version=%d loss=%.4f first=%.4f "
      "best=%.4f worker=%s",
      version, loss, before.first, std::fmin(before.best, loss),
      s_.options.worker);
  if (evaluations_++ % kLogEvery == 0) return LogLast();
  DILOCO_LOG(DEBUG) << unlogged_;
}

void SiteEvaluator::LogLast() {
  if (unlogged_.empty()) return;
  DILOCO_LOG(INFO) << unlogged_;
  unlogged_.clear();
}

}  // namespace diloco
