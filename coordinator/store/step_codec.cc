#include "coordinator/store/step_codec.h"

#include <algorithm>
#include <iterator>

#include "absl/strings/str_cat.h"
#include "common/wire/fields.h"

namespace diloco {
namespace {

// The index is on disk. New rules get no number.
constexpr absl::string_view kNumberedMerges[] = {
    "mean", "norm_clipped", "radial_directional", "sender_mean"};

bool NamesRules(const v1::Record& record) {
  if (record.settings_changed().restarts_schedule()) return true;
  for (const auto& change : record.settings_changed().changes()) {
    if (change.key() == "sync.merge_rule" &&
        std::ranges::count(kNumberedMerges, change.after()) == 0)
      return true;
  }
  const v1::RoundClosedFact& closed = record.round_closed();
  return closed.has_merge() || closed.has_optimizer() ||
         closed.parameters_size() > 0;
}

}  // namespace

uint32_t StepFlagsOf(const v1::Record& record) {
  return (NamesRules(record) ? kNamedRulesFlag : 0) |
         (record.round_closed().has_step_share() ? kPartialStepFlag : 0);
}

DILOCO_FIELDS(StepSpec, (merge, APART), (optimizer, APART), (lr, AS, outer_lr),
              (momentum, AS, outer_momentum), down_decay, (params, APART),
              (share, APART));

void ToWire(const StepSpec& step, v1::RoundClosedFact* out) {
  EncodeFields(step, out);
  if (step.share != 1) out->set_step_share(step.share);
  const auto* const numbered = std::ranges::find(kNumberedMerges, step.merge);
  if (numbered == std::end(kNumberedMerges)) {
    out->set_merge(step.merge);
  } else {
    out->set_merge_rule(static_cast<uint32_t>(numbered - kNumberedMerges));
  }
  out->set_nesterov(step.optimizer == "nesterov");
  if (!out->nesterov() && step.optimizer != "heavy_ball") {
    out->set_optimizer(step.optimizer);
  }
  ToWire(step.params, out->mutable_parameters());
}

absl::Status FromWire(const v1::RoundClosedFact& in, StepSpec* step) {
  if (in.merge_rule() >= std::size(kNumberedMerges)) {
    return absl::DataLossError(absl::StrCat("merge rule ", in.merge_rule()));
  }
  step->merge = std::string(kNumberedMerges[in.merge_rule()]);
  step->optimizer = in.nesterov() ? "nesterov" : "heavy_ball";
  if (in.has_step_share()) step->share = in.step_share();
  if (!(step->share > 0 && step->share <= 1)) {
    return absl::DataLossError(absl::StrCat("step share ", step->share));
  }
  if (in.has_merge()) step->merge = in.merge();
  if (in.has_optimizer()) step->optimizer = in.optimizer();
  for (const v1::RoundClosedFact::Parameter& parameter : in.parameters()) {
    step->params[parameter.key()] = parameter.value();
  }
  return DecodeFields(in, step);
}

}  // namespace diloco
