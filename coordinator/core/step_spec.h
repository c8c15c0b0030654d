// How the updates of a round become the next version. The same value travels
// from the run file through the journal to the kernels, so a round can be
// aggregated again with the same bits. coordinator/aggregate has the rules.
#ifndef COORDINATOR_CORE_STEP_SPEC_H_
#define COORDINATOR_CORE_STEP_SPEC_H_

#include <cstdint>
#include <map>
#include <string>

namespace diloco {

struct StepSpec {
  std::string merge = "mean";          // As sync.merge_rule.
  std::string optimizer = "nesterov";  // As outer.rule.
  double lr = 0.7;
  double momentum = 0.9;
  // The share of a lossy downlink's residual that is dropped before the step.
  double down_decay = 0;
  // The parameters of the two rules, by their keys in the run file.
  std::map<std::string, double> params = {};
  // The part of a whole outer step that the round takes, above 0 and up to 1.
  double share = 1;

  friend bool operator==(const StepSpec&, const StepSpec&) = default;
};

// A tensor's part of its fragment, the padding behind it included.
struct MergeTensor {
  int64_t elements = 0;
  bool embedding = false;
  bool buffer = false;  // Averaged, without the outer optimiser.

  friend bool operator==(const MergeTensor&, const MergeTensor&) = default;
};

}  // namespace diloco

#endif  // COORDINATOR_CORE_STEP_SPEC_H_
