#include "coordinator/versions/loss_summary.h"

namespace diloco {

std::optional<LossSummary> SummariseLosses(const State& state) {
  if (!state.last_eval.has_value()) return std::nullopt;
  const EvalResult& newest = *state.last_eval;
  LossSummary losses;
  losses.newest = newest.loss;
  for (const EvalSlice& slice : newest.slices) {
    // Named sets count towards the loss only in a run without eval.shard.
    if (slice.set.empty() != newest.slices.front().set.empty()) continue;
    const auto text = state.guard.texts.find(slice.set);
    if (text == state.guard.texts.end()) return std::nullopt;
    losses.start += text->second.first_loss *
                    static_cast<double>(slice.tokens) /
                    static_cast<double>(newest.tokens);
  }
  if (state.kept.best.has_value()) {
    losses.best = state.kept.best->loss;
    losses.best_version = state.kept.best->version;
  }
  return losses;
}

}  // namespace diloco
