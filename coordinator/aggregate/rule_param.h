// Defines what the tables of merge rules and of outer optimisers have in
// common.
#ifndef COORDINATOR_AGGREGATE_RULE_PARAM_H_
#define COORDINATOR_AGGREGATE_RULE_PARAM_H_

#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "coordinator/core/step_spec.h"

namespace diloco {

// Describes a numeric parameter of a rule. Each one becomes a key of the run
// file.
struct RuleParam {
  const char* key;
  double initial;
  double min, max;
  const char* doc;

  double In(const StepSpec& step) const {
    const auto found = step.params.find(key);
    return found == step.params.end() ? initial : found->second;
  }
};

// Returns the rule called `name`, or null if there is none.
template <typename Rule>
const Rule* FindRule(absl::Span<const Rule> table, absl::string_view name) {
  for (const Rule& rule : table) {
    if (name == rule.name) return &rule;
  }
  return nullptr;
}

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_RULE_PARAM_H_
