// Muon for the hidden matrices, and AdamW for the other tensors. For a matrix W
// with the clipped gradient g, and the first of AdamW's betas:
//
//   m = beta m + (1 - beta) g
//   u = beta m + (1 - beta) g                      (Nesterov)
//   s = 0.2 sqrt(max(rows, columns))
//   W = (1 - lr decay) W - lr s NewtonSchulz(u / |u|)
//
// This is torch.optim.Muon with adjust_lr_fn="match_rms_adamw", except that the
// products are computed in the precision of the activations.
#ifndef WORKER_TRAIN_MUON_H_
#define WORKER_TRAIN_MUON_H_

#include <cstdint>
#include <vector>

#include "worker/train/adamw.h"
#include "worker/train/optimizer.h"

namespace diloco {

class Muon final : public Optimizer {
 public:
  explicit Muon(const OptimizerSetup& setup);

  void AddCoupledMean(const at::Tensor& mean) const override {
    rest_.AddCoupledMean(mean);
  }
  void Step(const AdamWStep& step, const at::Tensor& coupled_mean) override;

 private:
  struct Piece {
    at::Tensor values, grads, momentum;
  };

  // Returns u, which the gradients hold by then, on rank `root`.
  at::Tensor Collect(const OwnedMatrix& matrix, int root) const;

  AdamW rest_;
  const RankOptions rank_;
  const double weight_decay_;
  const at::TensorOptions products_;
  const std::vector<OwnedMatrix> matrices_;
  std::vector<int64_t> elements_;  // The size of each matrix.
  std::vector<Piece> pieces_;      // This rank's part of all matrices.
};

}  // namespace diloco

#endif  // WORKER_TRAIN_MUON_H_
