// Lists the merge rules, which turn the updates of a round into one
// pseudo-gradient. The run file, the journal and the aggregation all use this
// table.
#ifndef COORDINATOR_AGGREGATE_MERGE_RULES_H_
#define COORDINATOR_AGGREGATE_MERGE_RULES_H_

#include <cstdint>
#include <vector>

#include "absl/types/span.h"
#include "coordinator/aggregate/fold_kernel.h"
#include "coordinator/aggregate/gram.h"
#include "coordinator/aggregate/rule_param.h"

namespace diloco {

// A rule without functions is the weighted mean. The functions are pure, and
// give the same bits on every CPU.
struct MergeRule {
  const char* name;  // The name that journals store.
  const char* doc;   // The text completes a sentence that starts with the name.
  absl::Span<const RuleParam> params = {};

  // If set, this returns a factor for each update, tensor by tensor, as in
  // merge_factors.h. It costs one more pass over the updates, which computes
  // `gram`.
  std::vector<double> (*factors)(absl::Span<const uint64_t> weights,
                                 const GramMatrix& gram,
                                 double largest) = nullptr;
  GramPart gram = GramPart::kDiagonal;
  bool scales_embeddings = true;

  // If set, this replaces the weighted mean and merges value by value. Each
  // input has as many values as `out`.
  void (*merge)(absl::Span<const FoldInput> inputs, const StepSpec& step,
                absl::Span<float> out) = nullptr;
  // A rule sets this if it would mistake the zeros of a sparse codec for
  // values.
  bool needs_dense_updates = false;

  bool Scales(const MergeTensor& tensor) const {
    return factors != nullptr && !tensor.buffer &&
           (scales_embeddings || !tensor.embedding);
  }
};

absl::Span<const MergeRule> MergeRules();

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_MERGE_RULES_H_
