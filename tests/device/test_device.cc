#include "tests/device/test_device.h"

#include <ATen/EmptyTensor.h>
#include <ATen/core/dispatch/Dispatcher.h>
#include <ATen/detail/PrivateUse1HooksInterface.h>
#include <torch/library.h>

#include <cstring>

#include "tests/device/on_host.h"
#include "worker/train/torch_headers.h"

namespace diloco::testing {
namespace {

constexpr auto kType = c10::DeviceType::PrivateUse1;
constexpr c10::DispatchKeySet kDeviceKeys(c10::DispatchKey::PrivateUse1);
constexpr c10::DispatchKeySet kHostKeys(c10::DispatchKey::CPU);
// Added to a host address, it gives one that no process has.
constexpr int64_t kDeviceOffset = int64_t{1} << 54;

class CountingAllocator final : public c10::Allocator {
 public:
  explicit CountingAllocator(at::Device device) : device_(device) {}

  c10::DataPtr allocate(size_t bytes) override {
    TORCH_CHECK_WITH(OutOfMemoryError,
                     live_ + bytes <= TestDevice().gpu.memory_bytes,
                     "CUDA out of memory. Tried to allocate ", bytes);
    live_ += bytes;
    TestDevice().peak_bytes = std::max(TestDevice().peak_bytes, live_);
    auto* block = new Block{bytes, {}};
    // Meta tensors get an address too, since a kernel launch asks for one.
    if (device_.is_meta()) bytes = 0;
    block->host = c10::GetAllocator(at::kCPU)->allocate(bytes + 1);
    std::memset(block->host.get(), 0xff, bytes);
    return {static_cast<char*>(block->host.get()) + kDeviceOffset, block, Free,
            device_};
  }
  void copy_data(void*, const void*, size_t) const override {
    TORCH_CHECK(false);
  }

 private:
  struct Block {
    size_t bytes;
    c10::DataPtr host;
  };
  static void Free(void* context) {
    live_ -= std::unique_ptr<Block>(static_cast<Block*>(context))->bytes;
  }

  static inline uint64_t live_ = 0;
  const at::Device device_;
};

// Pinned memory is known by its deleter.
struct PinnedAllocator final : c10::Allocator {
  static void Free(void* data) { delete[] static_cast<char*>(data); }
  c10::DataPtr allocate(size_t bytes) override {
    void* data = new char[bytes];
    return {data, data, Free, at::kCPU};
  }
  void copy_data(void*, const void*, size_t) const override {
    TORCH_CHECK(false);
  }
};

struct Hooks final : at::PrivateUse1HooksInterface {
  bool hasPrimaryContext(c10::DeviceIndex) const override { return true; }
  c10::Allocator* getPinnedMemoryAllocator() const override {
    static PinnedAllocator allocator;
    return &allocator;
  }
};

struct Guard final : c10::impl::NoOpDeviceGuardImpl<kType> {
  c10::Device exchangeDevice(c10::Device) const override { return getDevice(); }
  c10::Device getDevice() const override { return {kType, 0}; }
};
C10_REGISTER_GUARD_IMPL(PrivateUse1, Guard);

// Most CPUs are very slow at bf16 products. Widening the inputs and rounding
// the result is what tensor cores do as well.
void MultiplyWidened(const c10::OperatorHandle& op, torch::jit::Stack* stack) {
  const at::Tensor out = stack->back().toTensor();
  MapTensors(*stack, op.schema().arguments().size(), [&](const at::Tensor& x) {
    TORCH_CHECK(x.dtype() == out.dtype(), "a product of mixed types");
    return x.to(at::kFloat);
  });
  op.redispatchBoxed(kHostKeys, stack);
  stack->back() = out.copy_(stack->back().toTensor());
}

void RunOnHost(const c10::OperatorHandle& op, torch::jit::Stack* stack) {
  const std::string name = c10::toString(op.operator_name());
  TestDeviceState& state = TestDevice();
  ++state.ops;
  state.op_names.insert(name);
  TORCH_CHECK(name != state.throwing_op, "no kernel image is available");
  if (op.hasTag(at::Tag::data_dependent_output) ||
      op.hasTag(at::Tag::dynamic_output_shape)) {
    ++state.syncs;
  }
  Aliases aliases;
  MapTensors(*stack, op.schema().arguments().size(), [&](const at::Tensor& x) {
    TORCH_CHECK(!x.is_cpu() || (x.dim() == 0 && op.hasTag(at::Tag::pointwise)),
                name, " mixes host and device tensors");
    return aliases.ToHost(x);
  });
  if (name == "aten::mm.out" || name == "aten::addmm.out") {
    MultiplyWidened(op, stack);
  } else {
    op.redispatchBoxed(kHostKeys, stack);
  }
  const size_t results = op.schema().returns().size();
  if (name == state.wrong_op) (stack->end() - results)->toTensor().mul_(1.1);
  MapTensors(*stack, results, [&](const at::Tensor& x) {
    return aliases.ToDevice(x, {kType, 0});
  });
}

void MakeView(const c10::OperatorHandle& op, torch::jit::Stack* stack) {
  op.redispatchBoxed(kHostKeys, stack);
}

at::Tensor Copy(const at::Tensor& from, const at::Tensor& to,
                bool non_blocking) {
  ++TestDevice().ops;
  if (from.is_cpu()) TestDevice().uploaded_bytes += to.nbytes();
  const bool pinned =
      from.storage().data_ptr().get_deleter() == PinnedAllocator::Free;
  if (from.is_cpu() != to.is_cpu() && !(non_blocking && pinned)) {
    ++TestDevice().syncs;
  }
  Aliases aliases;
  aliases.ToHost(to).copy_(aliases.ToHost(from));
  return to;
}

using std::optional;

at::Tensor Empty(at::IntArrayRef sizes, optional<at::ScalarType> type,
                 optional<at::Layout>, optional<at::Device>, optional<bool>,
                 optional<at::MemoryFormat> format) {
  return at::detail::empty_generic(sizes, c10::GetAllocator(kType), kDeviceKeys,
                                   c10::dtype_or_default(type), format);
}

at::Tensor EmptyStrided(at::IntArrayRef sizes, at::IntArrayRef strides,
                        optional<at::ScalarType> type, optional<at::Layout>,
                        optional<at::Device>, optional<bool>) {
  return at::detail::empty_strided_generic(
      sizes, strides, c10::GetAllocator(kType), kDeviceKeys,
      c10::dtype_or_default(type));
}

TORCH_LIBRARY_IMPL(aten, PrivateUse1, library) {
  library.impl("empty.memory_format", Empty);
  library.impl("empty_strided", EmptyStrided);
  library.impl("_copy_from", Copy);
  for (const char* name : {"as_strided", "view", "_reshape_alias"}) {
    library.impl(name, torch::CppFunction::makeFromBoxedFunction<MakeView>());
  }
  // CUDA has a kernel for it; other back ends would decompose it.
  library.impl("_fused_rms_norm",
               torch::CppFunction::makeFromBoxedFunction<RunOnHost>());
}

TORCH_LIBRARY_IMPL(_, PrivateUse1, library) {
  library.fallback(torch::CppFunction::makeFromBoxedFunction<RunOnHost>());
}

}  // namespace

TestDeviceState& TestDevice() {
  static TestDeviceState state;
  return state;
}

std::string RegisterTestDevice() {
  static CountingAllocator allocator({kType, 0});
  static Hooks hooks;
  if (!at::isPrivateUse1HooksRegistered()) {
    c10::register_privateuse1_backend("testdevice");
    c10::SetAllocator(kType, &allocator);
    at::RegisterPrivateUse1HooksInterface(&hooks);
  }
  return "testdevice:0";
}

void* HostAddress(const void* device_address) {
  TORCH_CHECK((reinterpret_cast<intptr_t>(device_address) & kDeviceOffset) != 0,
              "a kernel was given a host address");
  return static_cast<char*>(const_cast<void*>(device_address)) - kDeviceOffset;
}

void CountMetaMemory() {
  static CountingAllocator allocator(at::kMeta);
  c10::SetAllocator(at::kMeta, &allocator);
}

}  // namespace diloco::testing
