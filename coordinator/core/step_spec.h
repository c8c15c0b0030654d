// Describes how the updates of a round become the next version. The same value
// passes from the run file through the journal to the kernels, so a round can
// be aggregated again with the same bits. The rules are in
// coordinator/aggregate.
#ifndef COORDINATOR_CORE_STEP_SPEC_H_
#define COORDINATOR_CORE_STEP_SPEC_H_

#include <cstdint>
#include <map>
#include <string>

namespace diloco {

struct StepSpec {
  std::string merge = "mean";          // See sync.merge_rule.
  std::string optimizer = "nesterov";  // See outer.rule.
  double lr = 0.7;
  double momentum = 0.9;
  // The fraction of a lossy downlink's residual that is dropped before the
  // step.
  double down_decay = 0;
  // The parameters of the two rules, by their keys in the run file.
  std::map<std::string, double> params = {};
  // The round takes this fraction of a whole outer step. It is in (0, 1].
  double share = 1;

  friend bool operator==(const StepSpec&, const StepSpec&) = default;
};

// Describes a tensor's range in its fragment, including the padding after it.
struct MergeTensor {
  int64_t elements = 0;
  bool embedding = false;
  bool buffer = false;  // A buffer is averaged, without the outer optimiser.

  friend bool operator==(const MergeTensor&, const MergeTensor&) = default;
};

}  // namespace diloco

#endif  // COORDINATOR_CORE_STEP_SPEC_H_
