// Lists the outer optimisers and defines the layout of their state. The run
// file, snapshots, `plan` and the aggregation all use this table.
#ifndef COORDINATOR_AGGREGATE_OUTER_RULES_H_
#define COORDINATOR_AGGREGATE_OUTER_RULES_H_

#include <cstddef>
#include <cstdint>
#include <vector>

#include "absl/types/span.h"
#include "common/tensor/codec.h"
#include "coordinator/aggregate/rule_param.h"

namespace diloco {

// Holds the inputs and outputs of one outer step for a range of consecutive
// parameters.
struct OuterTile {
  uint64_t step = 1;  // Counts from 1.
  absl::Span<const float> gradient;
  absl::Span<const absl::Span<float>> state;  // One span for each buffer.
  absl::Span<float> change;                   // What is added to the model.
};

struct OuterRule {
  const char* name;  // The name that journals store.
  const char* doc;   // The text completes a sentence that starts with the name.
  absl::Span<const RuleParam> params = {};
  // The default of outer.lr. With 0, the preset chooses it.
  double lr = 0;
  // The rule keeps this many values of state for each parameter, all zero at
  // first. A fork carries them over to any rule that has as many.
  int buffers = 1;
  // The outer step, which must be pure and give the same bits on every CPU.
  // Null selects SGD with momentum, which fold_kernel.h fuses with the mean.
  void (*step)(const StepSpec& spec, const OuterTile& tile) = nullptr;
};

absl::Span<const OuterRule> OuterRules();

// Lays out the state that is kept between outer steps for a model of `elements`
// values. The optimiser's buffers come first. The residual of a lossy downlink
// follows, which is added to the next change. A rule with its own `step` ends
// the state with one value that counts the steps.
class OuterStateLayout {
 public:
  // `optimizer` must be a name in OuterRules().
  OuterStateLayout(absl::string_view optimizer, Codec down, size_t elements);

  size_t size() const { return (buffers_ + lossy_) * elements_ + counted_; }
  // Returns the size of the state in multiples of the model, for estimates of
  // memory and disk space.
  uint64_t copies() const { return buffers_ + lossy_; }

  absl::Span<float> Buffer(absl::Span<float> state, size_t index) const {
    return state.subspan(index * elements_, elements_);
  }
  // Returns the downlink's residual, which is empty for a lossless downlink.
  absl::Span<float> Residual(absl::Span<float> state) const {
    return state.subspan(buffers_ * elements_, lossy_ * elements_);
  }
  // Counts a step and returns its number, which stops growing at 2^24.
  uint64_t CountStep(absl::Span<float> state) const;

  // Converts the state of another run to this layout. If it belongs to another
  // kind of optimiser, the state is reset to zeros and the result is false.
  bool Adopt(std::vector<float>& state) const;

 private:
  size_t elements_, buffers_, lossy_, counted_;
};

}  // namespace diloco

#endif  // COORDINATOR_AGGREGATE_OUTER_RULES_H_
