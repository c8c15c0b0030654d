#include "worker/train/muon.h"

#include <algorithm>
#include <cmath>

#include "worker/train/collectives.h"
#include "worker/train/matrix_exchange.h"
#include "worker/train/newton_schulz.h"
#include "worker/train/weights.h"

namespace diloco {
namespace {

// The defaults of torch.optim.Muon.
constexpr NewtonSchulzStep kMuonStep = {3.4445, -4.7750, 2.0315};
constexpr NewtonSchulzSteps kMuonSteps = {kMuonStep, kMuonStep, kMuonStep,
                                          kMuonStep, kMuonStep};
constexpr double kSmallestMuonNorm = 1e-7;

// Returns the factor that gives an orthogonal matrix the root mean square of a
// typical AdamW update, 0.2 (arXiv 2502.16982).
double MatchAdamW(const OwnedMatrix& matrix) {
  return 0.2 *
         std::sqrt(static_cast<double>(std::max(matrix.rows, matrix.columns)));
}

}  // namespace

Muon::Muon(const OptimizerSetup& setup)
    : rest_(setup),
      rank_(setup.rank),
      weight_decay_(setup.train.weight_decay),
      products_(setup.backend.activations),
      matrices_(setup.state.OwnedMatrices(setup.layout)) {
  int64_t temporaries = 0;
  for (const OwnedMatrix& matrix : matrices_) {
    elements_.push_back(matrix.rows * matrix.columns);
    const int64_t side = std::min(matrix.rows, matrix.columns);
    temporaries = std::max(temporaries, 3 * elements_.back() + 2 * side * side);
  }
  // A step cannot be repeated once it has begun to update the state. So a
  // device without room for its temporaries must fail here.
  at::empty({temporaries}, products_).reset();
  for (const OptimizerSlice& slice : setup.state.OwnedSlices()) {
    for (int64_t first = slice.gap_first; first < slice.gap_end;
         first += kPieceElements) {
      const int64_t count = std::min(kPieceElements, slice.gap_end - first);
      pieces_.push_back({slice.state[0].narrow(0, first, count),
                         slice.grads.narrow(0, first, count),
                         slice.state[1].narrow(0, first, count)});
    }
  }
}

at::Tensor Muon::Collect(const OwnedMatrix& matrix, int root) const {
  if (rank_.ranks == 1 || rank_.sharding == Sharding::kNone) {
    return root == rank_.rank ? matrix.grads.to(products_) : at::Tensor();
  }
  // Each value has one owner, so the sum does not round.
  at::Tensor whole = at::zeros({matrix.rows * matrix.columns}, products_);
  if (matrix.grads.defined())
    whole.narrow(0, matrix.first, matrix.grads.numel()).copy_(matrix.grads);
  rank_.group->Reduce(whole, root)();
  return whole;
}

void Muon::Step(const AdamWStep& step, const at::Tensor& coupled_mean) {
  rest_.Step(step, coupled_mean);
  // A skipped step has zeros for gradients, and factors that change nothing.
  const at::Tensor skipped = step.skip.ne(0);
  const at::Tensor taken = 1 - step.skip;
  const at::Tensor of_gradient = taken * (1 - step.beta1);
  const at::Tensor kept = 1 - taken * (step.lr * weight_decay_);
  for (Piece& piece : pieces_) {
    piece.grads.div_(step.divisor).masked_fill_(skipped, 0);
    piece.momentum.lerp_(piece.grads, of_gradient);
    piece.grads.lerp_(piece.momentum, step.beta1);
    piece.values.mul_(kept);
  }
  const MatrixWork work = {
      .collect = [&](size_t i,
                     int root) { return Collect(matrices_[i], root); },
      .transform =
          [&](size_t i, const at::Tensor& whole) {
            whole.div_(whole.norm().clamp_min(kSmallestMuonNorm));
            return NewtonSchulz(whole.view({matrices_[i].rows, -1}),
                                kMuonSteps);
          },
      .deliver =
          [&](size_t i, const at::Tensor& update) {
            const OwnedMatrix& matrix = matrices_[i];
            if (!matrix.values.defined()) return;
            matrix.values.addcmul_(
                update.narrow(0, matrix.first, matrix.values.numel()), taken,
                -step.lr * MatchAdamW(matrix));
          },
      .result_options = products_};
  TransformMatrices(rank_, elements_, work);
}

}  // namespace diloco
