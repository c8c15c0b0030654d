// Implements batch_tensors.h.
#include "worker/train/batch_tensors.h"

namespace diloco {

int64_t MostDocumentsPerWindow(const Batch& batch) {
  return batch.document_end < 0 ? 1 : (batch.ids_per_window - 1) / 2 + 1;
}

Transformer::Inputs MakeInputs(const Batch& batch, int64_t first,
                               int64_t windows, at::Device device) {
  const int64_t length = batch.ids_per_window - 1;
  const int64_t tokens = windows * length;
  // One upload from pinned memory, for which the host does not wait. ATen
  // reuses that memory only once the copy is done.
  const at::Tensor host =
      at::zeros({4 * tokens + 1},
                at::TensorOptions(at::kInt).pinned_memory(!device.is_cpu()));
  const auto [documents, longest] =
      FillRows(batch, first, windows, host.data_ptr<int32_t>());
  const at::Tensor all = host.to(device, /*non_blocking=*/true);
  return {all.narrow(0, 0, tokens),
          all.narrow(0, tokens, tokens),
          {all.narrow(0, 2 * tokens, tokens),
           all.narrow(0, 3 * tokens, documents + 1), longest, length}};
}

}  // namespace diloco
