// A matrix product, as the driver passes it to the library in ../host.
#ifndef TESTS_NULL_GPU_DRIVER_PRODUCT_H_
#define TESTS_NULL_GPU_DRIVER_PRODUCT_H_

#include <array>
#include <cstdint>

namespace null_gpu {

// A batch of matrices in device memory.
struct Operand {
  const void* data;
  bool bf16;  // False for fp32 values.
  std::array<int64_t, 3> sizes, strides;
};

// c = alpha * a * b + beta * c.
struct Product {
  Operand a, b, c;
  float alpha, beta;
};

extern "C" void NullGpuMultiply(const Product& product);

}  // namespace null_gpu

#endif  // TESTS_NULL_GPU_DRIVER_PRODUCT_H_
