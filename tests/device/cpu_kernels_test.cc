// The CPU's kernels against their references, at every vector width.
#include "tests/device/device_case.h"
#include "worker/train/kernels/cpu_ops.h"
#include "worker/train/kernels/self_test.h"

namespace diloco::testing {

cpu::Kernels WideKernels();

namespace {

TEST_CASE_METHOD(DeviceCase,
                 "the CPU kernels match their references at any shape") {
  const uint32_t seed = GENERATE(range(0, 5));
  std::mt19937 random(seed);
  model.hidden = 2 + random() % 600, model.ffn = 1 + random() % 600;
  model.head_dim = 2 + 2 * (random() % 48), model.vocab = 2 + random() % 3000;
  model.heads = 2, model.kv_heads = 1 + seed % 2;
  at::set_num_threads(1 + seed % 3);
  for (const cpu::Kernels& kernels :
       {cpu::PortableKernels(), cpu::BestKernels(), WideKernels()}) {
    Ops ops = ReferenceOps();
    UseCpuKernels(kernels, ops);
    UseCpuProducts(kernels, ops);
    for (int kind = 0; kind < static_cast<int>(OpKind::kAdamW); ++kind) {
      CAPTURE(seed, kernels.name, kind);
      CHECK(CompareWithReference(static_cast<OpKind>(kind), ops, model,
                                 at::kFloat) == absl::OkStatus());
    }
  }
}

TEST_CASE("bf16 products on a CPU round their inputs and add in fp32") {
  Ops ops = ReferenceOps();
  UseBf16Products(ops);
  at::Tensor grad = at::full({2, 2}, 4096.5);
  ops.accumulate(at::full({2, 3}, 1.001), at::ones({3, 2}), grad);
  CHECK(grad.equal(at::full({2, 2}, 4099.5)));
}

}  // namespace

}  // namespace diloco::testing
