// The inner optimisers, as far as the coordinator and `dilococtl plan` need to
// know them. worker/train/optimizer.cc makes one from its name.
#ifndef COMMON_MODEL_INNER_OPTIMIZERS_H_
#define COMMON_MODEL_INNER_OPTIMIZERS_H_

#include "absl/strings/string_view.h"

namespace diloco {

struct InnerOptimizer {
  const char* name;
  const char* doc;  // The rest of a sentence that begins with the name.
  // Each step makes Newton-Schulz steps on every hidden matrix, which then has
  // no second moment.
  bool orthogonalizes;
};

// The first is the default.
inline constexpr InnerOptimizer kInnerOptimizers[] = {
    {"adamw", "is AdamW", false},
    {"muon", "is Muon for the hidden matrices, and AdamW for the rest", true},
};
inline constexpr const InnerOptimizer& kDefaultOptimizer = kInnerOptimizers[0];

// Returns null if there is none of that name.
constexpr const InnerOptimizer* FindInnerOptimizer(absl::string_view name) {
  for (const InnerOptimizer& optimizer : kInnerOptimizers) {
    if (name == optimizer.name) return &optimizer;
  }
  return nullptr;
}

}  // namespace diloco

#endif  // COMMON_MODEL_INNER_OPTIMIZERS_H_
