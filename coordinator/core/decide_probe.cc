// The probe of a worker that starts cold: what it is asked, what it is worth.
#include <cmath>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"
#include "coordinator/core/decide.h"

namespace diloco {
namespace {

constexpr double kTolerance = 0.01;

// The slices of `version` of which the loss is known, or nullptr.
const std::vector<EvalSlice>* SlicesOf(const State& state, uint64_t version) {
  if (state.eval.has_value() && state.eval->version == version) {
    return &state.eval->slices;
  }
  if (state.last_eval.has_value() && state.last_eval->version == version) {
    return &state.last_eval->slices;
  }
  return nullptr;
}

// A probe's report names no text, so probes use only the first.
bool SuitsProbe(const std::vector<EvalSlice>& slices, const EvalSlice& slice) {
  return slice.set == slices.front().set && slice.loss_sum.has_value() &&
         std::isfinite(*slice.loss_sum);
}

struct Comparison {
  double found, expected;
  std::string figures;

  // A loss that is no number agrees with nothing.
  bool Agrees() const {
    return std::abs(found - expected) <= kTolerance * std::abs(expected);
  }
};

std::string NameOf(const ProbeEvent& probe) {
  return absl::StrCat("the probe of ", probe.worker, " on version ",
                      probe.version);
}

std::optional<Comparison> Compare(const State& state, const ProbeEvent& probe) {
  const std::vector<EvalSlice>* slices = SlicesOf(state, probe.version);
  if (slices == nullptr || probe.tokens == 0) return std::nullopt;
  for (const EvalSlice& slice : *slices) {
    if (!SuitsProbe(*slices, slice) ||
        slice.first_window != probe.first_window ||
        slice.windows != probe.windows)
      continue;
    const double found = probe.loss_sum / static_cast<double>(probe.tokens);
    const double expected = *slice.loss_sum / static_cast<double>(slice.tokens);
    return Comparison{
        found, expected,
        absl::StrFormat(
            "%s gives a loss of %.6g, the run has %.6g (windows %d to %d)",
            NameOf(probe), found, expected, probe.first_window,
            probe.first_window + probe.windows - 1)};
  }
  return std::nullopt;
}

}  // namespace

std::optional<EvalView> ProbeSlice(const Policy& policy, const State& state) {
  if (state.fragments.empty()) return std::nullopt;
  const uint64_t version = ThetaVersion(state);
  const std::vector<EvalSlice>* slices = SlicesOf(state, version);
  if (slices == nullptr) return std::nullopt;
  // The longest-serving evaluator is the reference, because a newer one may not
  // have been compared itself.
  const auto rounds = [&](uint32_t slice) -> uint64_t {
    const auto worker = state.workers.find((*slices)[slice].worker);
    return worker == state.workers.end() ? 0 : worker->second.rounds_folded;
  };
  std::optional<uint32_t> best;
  for (uint32_t i = 0; i < slices->size(); ++i) {
    if (SuitsProbe(*slices, (*slices)[i]) &&
        (!best.has_value() || rounds(i) > rounds(*best)))
      best = i;
  }
  if (!best.has_value()) return std::nullopt;
  return SliceView(policy, *slices, *best, version, ThetaVersions(state));
}

ProbeVerdict JudgeProbe(const State& state, const ProbeEvent& probe) {
  using Kind = ProbeVerdict::Kind;
  const std::optional<Comparison> losses = Compare(state, probe);
  if (!losses.has_value()) {
    // Routine, because probes race with evaluations. A late joiner repeats its
    // probe, and warns if the run overtakes every attempt.
    return {Kind::kNotCompared,
            absl::StrCat(
                NameOf(probe),
                " passes: no evaluation of that version to compare it with")};
  }
  if (losses->Agrees()) return {Kind::kAgrees, losses->figures};
  return {Kind::kDiffers,
          absl::StrCat(losses->figures,
                       ": more than 1 % apart; its build or its device "
                       "computes a different model, so it cannot join. Check "
                       "the device and the build, or set join.probe to false")};
}

absl::Status OnEvent(Draft& draft, const ProbeEvent& event) {
  RETURN_IF_ERROR(OnEvent(draft, BeatEvent{event.worker}));
  ProbeVerdict verdict = JudgeProbe(draft.state(), event);
  draft.Say(verdict.reason);
  if (verdict.kind == ProbeVerdict::Kind::kDiffers) {
    draft.Add(WorkerDeparted{event.worker, Departure::kRefused,
                             std::move(verdict.reason)});
  }
  return absl::OkStatus();
}

}  // namespace diloco
