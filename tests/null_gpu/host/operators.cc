// Computes the null driver's values. ATen's CUDA operators run their CPU
// kernels on the same bytes, and our own kernels run their bodies. Allocations,
// views, products and copies to and from the host keep LibTorch's CUDA code,
// and reach the driver.
#include <ATen/core/dispatch/Dispatcher.h>
#include <ATen/ops/copy_native.h>
#include <torch/library.h>

#include <set>
#include <string>

#include "tests/device/on_host.h"
#include "tests/null_gpu/driver/null_gpu.h"

namespace diloco::testing {
namespace {

void RunOnHost(const c10::OperatorHandle& op, torch::jit::Stack* stack) {
  Aliases aliases;
  // An empty tensor has no address, and may be an output that is to grow.
  std::vector<std::pair<at::Tensor, at::Tensor>> empty;
  MapTensors(*stack, op.schema().arguments().size(), [&](const at::Tensor& x) {
    TORCH_CHECK(x.is_cuda() || x.dim() == 0, op.operator_name(),
                " mixes host and device tensors");
    if (x.numel() > 0) return aliases.ToHost(x);
    return empty.emplace_back(at::empty(x.sizes(), x.scalar_type()), x).first;
  });
  op.redispatchBoxed(c10::DispatchKeySet(c10::DispatchKey::CPU), stack);
  MapTensors(*stack, op.schema().returns().size(), [&](const at::Tensor& x) {
    for (const auto& [host, device] : empty) {
      if (!host.is_same(x)) continue;
      aliases.ToHost(device.resize_(x.sizes())).copy_(x);
      return device;
    }
    return aliases.ToDevice(x, at::kCUDA);
  });
}

at::Tensor& Copy(at::Tensor& to, const at::Tensor& from, bool non_blocking) {
  if (!to.is_cuda() || !from.is_cuda())
    return at::native::copy_(to, from, non_blocking);
  Aliases aliases;
  aliases.ToHost(to).copy_(aliases.ToHost(from));
  return to;
}

// LibTorch would copy `self` with a kernel, without asking the dispatcher.
at::Tensor& AddProductOut(const at::Tensor& self, const at::Tensor& a,
                          const at::Tensor& b, const at::Scalar& beta,
                          const at::Scalar& alpha, at::Tensor& out) {
  return out.resize_({a.size(0), b.size(1)})
      .copy_(self)
      .addmm_(a, b, beta, alpha);
}

at::Tensor AddProduct(const at::Tensor& self, const at::Tensor& a,
                      const at::Tensor& b, const at::Scalar& beta,
                      const at::Scalar& alpha) {
  at::Tensor out = a.new_empty({0});
  return AddProductOut(self, a, b, beta, alpha, out);
}

bool NeedsHost(const c10::OperatorName& name) {
  static const std::set<std::string> kept = {"empty",
                                             "empty_strided",
                                             "resize_",
                                             "set_",
                                             "as_strided",
                                             "view",
                                             "_reshape_alias",
                                             "unfold",
                                             "mm",
                                             "addmm",
                                             "addmm_",
                                             "bmm",

                                             "_local_scalar_dense"};
  const std::string prefix = "aten::";
  if (!name.name.starts_with(prefix) ||
      kept.contains(name.name.substr(prefix.size())))
    return false;
  const auto op = c10::Dispatcher::singleton().findOp(name);
  return op.has_value() &&
         op->hasKernelForDispatchKey(c10::DispatchKey::CUDA) &&
         (op->hasKernelForDispatchKey(c10::DispatchKey::CPU) ||
          name.name.starts_with("aten::_foreach_"));
}

// ATen warns whenever a kernel is replaced.
struct IgnoreWarnings final : c10::WarningHandler {
  void process(const c10::Warning&) override {}
};

// The doubles of cuda_doubles.cc must be registered first.
TORCH_LIBRARY_IMPL(aten, CUDA, library) {
  IgnoreWarnings ignore;
  const c10::WarningUtils::WarningHandlerGuard guard(&ignore);
  library.impl("copy_", Copy);
  library.impl("addmm", AddProduct);
  library.impl("addmm.out", AddProductOut);
  for (const auto& name : c10::Dispatcher::singleton().getAllOpNames()) {
    if (!NeedsHost(name)) continue;
    library.impl(c10::toString(name).c_str(),
                 torch::CppFunction::makeFromBoxedFunction<RunOnHost>());
  }
}

at::Tensor OnHost(const null_gpu::Operand& x) {
  return at::from_blob(HostAddress(x.data), x.sizes, x.strides,
                       x.bf16 ? at::kBFloat16 : at::kFloat);
}

}  // namespace

void* HostAddress(const void* device_address) {
  void* bytes = null_gpu::BytesAt(device_address);
  TORCH_CHECK(bytes == nullptr || bytes != device_address,
              "a kernel was given a host address");
  return bytes;
}

// Like tensor cores, this sums in fp32 and rounds once.
extern "C" void NullGpuMultiply(const null_gpu::Product& product) {
  const auto wide = [](const auto& x) { return OnHost(x).to(at::kFloat); };
  OnHost(product.c).copy_(at::baddbmm(wide(product.c), wide(product.a),
                                      wide(product.b), product.beta,
                                      product.alpha));
}

extern "C" const cuda::Plugin* DilocoCudaPlugin1() {
  static constexpr cuda::Plugin kPlugin = cuda::Dispatch<HostLauncher>::Table();
  return &kPlugin;
}

}  // namespace diloco::testing
