#include "coordinator/aggregate/outer_rules.h"

#include "common/base/logging.h"
#include "coordinator/aggregate/adaptive.h"

namespace diloco {

absl::Span<const OuterRule> OuterRules() {
  static constexpr OuterRule kRules[] = {
      {.name = "nesterov", .doc = "is SGD with Nesterov momentum"},
      {.name = "heavy_ball", .doc = "has plain momentum"},
      {.name = "sgd", .doc = "has none"},
      {.name = "adam",
       .doc = "is Adam with `momentum` as its first decay rate, and sets the "
              "default of `lr` to 0.01",
       .params = kAdaptiveParams,
       .lr = kAdaptiveLr,
       .buffers = 2,
       .step = AdamStep},
      {.name = "yogi",
       .doc = "is like `adam`, but its second moment changes additively",
       .params = kAdaptiveParams,
       .lr = kAdaptiveLr,
       .buffers = 2,
       .step = YogiStep},
  };
  return kRules;
}

OuterStateLayout::OuterStateLayout(absl::string_view optimizer, Codec down,
                                   size_t elements)
    : elements_(elements), lossy_(TraitsOf(down).downlink_feedback ? 1 : 0) {
  const OuterRule* const rule = FindRule(OuterRules(), optimizer);
  DILOCO_CHECK(rule != nullptr) << optimizer;
  buffers_ = rule->buffers;
  counted_ = rule->step == nullptr ? 0 : 1;
}

uint64_t OuterStateLayout::CountStep(absl::Span<float> state) const {
  return counted_ == 0 ? 1 : static_cast<uint64_t>(++state.back());
}

bool OuterStateLayout::Adopt(std::vector<float>& state) const {
  const size_t lossless = buffers_ * elements_ + counted_;
  if (state.size() != lossless && state.size() != lossless + elements_) {
    state.assign(size(), 0);
    return false;
  }
  const float steps = state.back();
  state.resize(state.size() - counted_);
  state.resize(size() - counted_);
  if (counted_ > 0) state.push_back(steps);
  return true;
}

}  // namespace diloco
