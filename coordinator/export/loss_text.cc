#include "coordinator/export/loss_text.h"

#include <cmath>

#include "absl/strings/str_format.h"

namespace diloco {

std::string LossesText(const v1::LossSummary& losses) {
  const std::string best = absl::StrFormat(
      "best %.4f (version %d), ", losses.best(), losses.best_version());
  return absl::StrFormat("first %.4f, %snewest %.4f", losses.start(),
                         losses.has_best() ? best : "", losses.newest());
}

std::string WorseThanBestText(const v1::ExportDescription& model) {
  constexpr double kMargin = 0.01;
  const v1::LossSummary& run = model.losses();
  const v1::EvalStatus& eval = model.eval();
  // A model without an evaluation of its own may have improved since the last.
  const bool known =
      eval.version() == model.version() || eval.version() > run.best_version();
  if (!model.has_eval() || !run.has_best() || !known ||
      eval.loss() <= run.best() + kMargin * std::abs(run.best()))
    return "";
  return absl::StrFormat(
      "this model is worse than the best: the validation loss is %.4f at "
      "version %d, but %.4f at version %d",
      eval.loss(), eval.version(), run.best(), run.best_version());
}

}  // namespace diloco
