#include "worker/train/kernels/plugin_ops.h"

namespace diloco {
namespace {

template <typename Args>
void Launch(const char* (*kernel)(cuda::Target, const Args&),
            const at::Tensor& on, const Args& args) {
  const char* error =
      kernel({on.device().index(), on.scalar_type() == at::kBFloat16}, args);
  TORCH_CHECK(error == nullptr, "CUDA plug-in: ", error);
}

}  // namespace

void UseRotateKernel(const cuda::Plugin& plugin, Ops& ops) {
  ops.rotate = [plugin](const RopeTable& table, Ops::In positions, float sign,
                        Ops::Out x) {
    Launch(plugin.rotate, x,
           {.x = x.data_ptr(),
            .tokens = x.size(0),
            .stride = x.stride(0),
            .heads = x.size(1),
            .half = x.size(2) / 2,
            .positions = positions.const_data_ptr<int32_t>(),
            .cos = table.cos.const_data_ptr<float>(),
            .sin = table.sin.const_data_ptr<float>(),
            .sign = sign});
  };
}

void UseSwiGluKernel(const cuda::Plugin& plugin, Ops& ops) {
  const auto run = [plugin](Ops::In gate_up, Ops::In y, bool backward) {
    TORCH_CHECK(gate_up.is_contiguous() && y.is_contiguous());
    Launch(plugin.swiglu, y,
           {gate_up.data_ptr(), y.data_ptr(), y.size(0), y.size(1), backward});
  };
  ops.swiglu = [run](Ops::In gate_up) {
    at::Tensor y =
        at::empty({gate_up.size(0), gate_up.size(1) / 2}, gate_up.options());
    run(gate_up, y, false);
    return y;
  };
  ops.swiglu_backward = [run](Ops::In dy, Ops::Out gate_up) {
    run(gate_up, dy, true);
  };
}

void UseCrossEntropyKernel(const cuda::Plugin& plugin, Ops& ops) {
  ops.cross_entropy = [plugin](Ops::In targets, double z_factor, double scale,
                               Ops::Out logits) {
    TORCH_CHECK(logits.is_contiguous());
    at::Tensor losses =
        at::empty({logits.size(0), 2}, logits.options().dtype(at::kFloat));
    Launch(plugin.cross_entropy, logits,
           {.logits = logits.data_ptr(),
            .rows = logits.size(0),
            .vocab = logits.size(1),
            .targets = targets.const_data_ptr<int32_t>(),
            .z_factor = static_cast<float>(z_factor),
            .scale = static_cast<float>(scale),
            .losses = losses.data_ptr<float>()});
    return losses;
  };
}

}  // namespace diloco
