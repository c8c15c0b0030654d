// Approximates U V' of a matrix U S V' with matrix products alone.
#ifndef WORKER_TRAIN_NEWTON_SCHULZ_H_
#define WORKER_TRAIN_NEWTON_SCHULZ_H_

#include <array>

#include "worker/train/torch_headers.h"

namespace diloco {

// A step sets x = a x + (b G + c G G) x, where G = x x'.
struct NewtonSchulzStep {
  double a, b, c;
};
using NewtonSchulzSteps = std::array<NewtonSchulzStep, 5>;

// No singular value of `x` may exceed 1. The products are computed in its type.
inline at::Tensor NewtonSchulz(at::Tensor x, const NewtonSchulzSteps& steps) {
  const bool tall = x.size(0) > x.size(1);
  if (tall) x = x.t();
  for (const auto [a, b, c] : steps) {
    const at::Tensor gram = at::mm(x, x.t());
    x = at::addmm(x, at::addmm(gram, gram, gram, b, c), x, a);
  }
  return tall ? x.t() : x;
}

}  // namespace diloco

#endif  // WORKER_TRAIN_NEWTON_SCHULZ_H_
