// Flattens the singular values of a matrix of a pseudo-gradient, as IsoLoCo
// (arXiv 2607.03011) does for their mean. Five Newton-Schulz steps turn
// D = U S V' into Q, which is close to U V'. The result is
//
//   Q |D| / |Q|      (Frobenius norms)
//
// IsoLoCo keeps the sum of the singular values instead. That shrinks the
// matrices, and the outer rate that makes up for it is too high for the other
// tensors. The Python package computes the same in diloco/_worker/flatten.py.
#ifndef WORKER_TRAIN_FLATTEN_H_
#define WORKER_TRAIN_FLATTEN_H_

#include "worker/train/torch_headers.h"

namespace diloco {

// `update` is an fp32 matrix. A GPU computes the products in TF32, because the
// steps would amplify bf16's rounding noise in an update of low rank. Zeros
// stay zeros. A value that is not finite makes the result not finite. The
// function never waits for the device.
at::Tensor FlattenSpectrum(const at::Tensor& update);

}  // namespace diloco

#endif  // WORKER_TRAIN_FLATTEN_H_
