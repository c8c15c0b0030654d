#include "coordinator/config/rule_keys.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "coordinator/aggregate/merge_rules.h"
#include "coordinator/aggregate/outer_rules.h"
#include "coordinator/config/presets.h"

namespace diloco {
namespace {

Value ParamValue(const RuleParam& param, RunConfig* config) {
  const RealBounds bounds = {param.min, param.max};
  double unused = 0;
  return {.expected = Real(&unused, bounds).expected,
          .read =
              [=](const Node& node) {
                double value = 0;
                std::string problem = Real(&value, bounds).read(node);
                if (problem.empty()) config->rule_params[param.key] = value;
                return problem;
              },
          .print =
              [=] {
                double value = param.In({.params = config->rule_params});
                return Real(&value, bounds).print();
              }};
}

// Completes `field`, which chooses one of `rules` for `target`.
template <typename Rule>
void AddRules(absl::Span<const Rule> rules, Field field, std::string* target,
              RunConfig* config, FieldTable& table) {
  std::vector<std::pair<std::string, std::string>> names;
  for (const Rule& rule : rules) {
    names.emplace_back(rule.name, rule.name);
    absl::StrAppend(&field.doc, " `", rule.name, "` ", rule.doc, ".");
  }
  field.value = Choice<std::string>(target, names);
  table.Add(std::move(field));
  for (const Rule& rule : rules) {
    for (const RuleParam& param : rule.params) {
      if (table.Find(param.key) != nullptr) continue;
      table.Add(
          {param.key, ParamValue(param, config), param.doc, Change::kBoundary});
    }
  }
}

}  // namespace

void AddMergeRuleFields(FieldTable& table, RunConfig* config) {
  AddRules(
      MergeRules(),
      {"sync.merge_rule", {}, "How updates are combined.", Change::kBoundary},
      &config->sync.merge_rule, config, table);
}

void AddOuterRuleFields(FieldTable& table, RunConfig* config) {
  AddRules(OuterRules(), {"outer.rule", {}, "Outer optimiser."},
           &config->outer.rule, config, table);
}

void AddOuterSchedule(FieldTable& table, OuterSchedule* schedule) {
  const Change boundary = Change::kBoundary;
  table.Add({.path = "outer.schedule.shape",
             .value = Choice<OuterShape>(&schedule->shape,
                                         {{"constant", OuterShape::kConstant},
                                          {"linear", OuterShape::kLinear},
                                          {"cosine", OuterShape::kCosine}}),
             .doc = "Shape of the outer learning-rate schedule. Published "
                    "recipes keep it constant.",
             .change = boundary});
  table.Add({.path = "outer.schedule.warmup_rounds",
             .value = Count(&schedule->warmup_rounds, 0u, 1000000u),
             .doc = "Rounds over which `outer.lr` warms up linearly.",
             .change = boundary});
  table.Add({.path = "outer.schedule.decay_rounds",
             .value = Count(&schedule->decay_rounds, 0u, 1000000u),
             .doc = "For `linear` and `cosine`: rounds of decay after warm-up.",
             .change = boundary});
  table.Add({.path = "outer.schedule.min_lr",
             .value = Real(&schedule->min_lr, {0, 1}),
             .doc = "Final outer learning rate, as a fraction of `outer.lr`.",
             .change = boundary});
  table.Add({.path = "outer.schedule.fade_momentum",
             .value = Bool(&schedule->fade_momentum),
             .doc = "Lower the outer momentum to 0 during the final decay of a "
                    "`wsd` schedule. Default: `true` for a new model.",
             .change = boundary});
}

std::vector<std::string> UnusedRuleParams(const RunConfig& config) {
  StepSpec seen = StepSpecOf(config);
  std::vector<std::string> unused;
  const auto collect = [&](const auto& rules) {
    for (const auto& rule : rules) {
      for (const RuleParam& param : rule.params) {
        if (seen.params.emplace(param.key, 0).second)
          unused.emplace_back(param.key);
      }
    }
  };
  collect(MergeRules());
  collect(OuterRules());
  return unused;
}

StepSpec StepSpecOf(const RunConfig& config) {
  const RunConfig::Outer& outer = config.outer;
  // sgd is heavy_ball with a momentum of 0, and every release journals it so.
  StepSpec step = {.merge = config.sync.merge_rule,
                   .optimizer = outer.rule == "sgd" ? "heavy_ball" : outer.rule,
                   .lr = outer.lr,
                   .momentum = outer.momentum,
                   .down_decay = RowOf(config.sync.preset).down_decay};
  const StepSpec given = {.params = config.rule_params};
  for (const auto params : {FindRule(MergeRules(), step.merge)->params,
                            FindRule(OuterRules(), step.optimizer)->params}) {
    for (const RuleParam& param : params)
      step.params[param.key] = param.In(given);
  }
  return step;
}

}  // namespace diloco
