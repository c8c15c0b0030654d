// Matrix products of cuBLAS and cuBLASLt. The log gives the alignment of each,
// which decides whether cuBLAS can use its fast kernels.
#include <cublasLt.h>
#include <cublas_v2.h>

#include <cstdint>

#include "tests/null_gpu/driver/null_gpu.h"

// cuBLAS's headers leave this type incomplete.
struct cublasContext {
  int device;
  cudaStream_t stream = nullptr;
  cublasMath_t math = CUBLAS_DEFAULT_MATH;
};

namespace null_gpu {
namespace {

// Column-major, as it is stored.
struct Layout {
  cudaDataType type;
  int64_t rows, columns, leading;
  int64_t batch = 1, batch_stride = 0;
};
struct Matrix {
  const void* data;
  Layout layout;
};
struct LtOperation {
  bool a_transposed = false;
};

int ElementBytes(cudaDataType type) {
  return type == CUDA_R_64F ? 8 : type == CUDA_R_32F ? 4 : 2;
}

cublasStatus_t Multiply(const cublasContext& handle, int64_t k, const Matrix& a,
                        const Matrix& b, const Matrix& c) {
  if (UseContext() != cudaSuccess) return CUBLAS_STATUS_EXECUTION_FAILED;
  bool valid = IsStreamOf("product", handle.stream, handle.device);
  uintptr_t offsets = 16;
  for (const auto& [data, x] : {a, b, c}) {
    const int width = ElementBytes(x.type);
    const int64_t span =
        x.batch_stride * (x.batch - 1) + x.leading * (x.columns - 1) + x.rows;
    valid &= x.leading >= x.rows &&
             IsOnDevice("product", data, span * width, CurrentDevice());
    offsets |= reinterpret_cast<uintptr_t>(data) | x.leading * width |
               x.batch_stride * width;
  }
  Log("%s m=%ld n=%ld k=%ld batch=%ld in=%d out=%d align=%lu",
      valid ? "product" : "invalid product:", c.layout.rows, c.layout.columns,
      k, c.layout.batch, ElementBytes(a.layout.type),
      ElementBytes(c.layout.type), offsets & -offsets);
  return valid ? CUBLAS_STATUS_SUCCESS : CUBLAS_STATUS_INVALID_VALUE;
}

Operand OperandOf(const Matrix& matrix, bool transposed) {
  const Layout& x = matrix.layout;
  if (x.type != CUDA_R_32F && x.type != CUDA_R_16BF)
    Log("invalid product: only fp32 and bf16 have values");
  const bool bf16 = x.type == CUDA_R_16BF;
  if (transposed)
    return {matrix.data,
            bf16,
            {x.batch, x.columns, x.rows},
            {x.batch_stride, x.leading, 1}};
  return {matrix.data,
          bf16,
          {x.batch, x.rows, x.columns},
          {x.batch_stride, 1, x.leading}};
}

Layout& LayoutOf(cublasLtMatrixLayout_t layout) {
  return *reinterpret_cast<Layout*>(layout);
}

}  // namespace

extern "C" {

cublasStatus_t cublasCreate(cublasHandle_t* handle) {
  if (UseContext() != cudaSuccess) return CUBLAS_STATUS_NOT_INITIALIZED;
  *handle = new cublasContext{CurrentDevice()};
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasDestroy(cublasHandle_t handle) {
  delete handle;
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasSetStream(cublasHandle_t handle, cudaStream_t stream) {
  handle->stream = stream;
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasSetWorkspace(cublasHandle_t, void*, size_t) {
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasSetMathMode(cublasHandle_t handle, cublasMath_t math) {
  handle->math = math;
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasGetMathMode(cublasHandle_t handle, cublasMath_t* math) {
  *math = handle->math;
  return CUBLAS_STATUS_SUCCESS;
}

cublasStatus_t cublasGemmStridedBatchedEx(
    cublasHandle_t handle, cublasOperation_t op_a, cublasOperation_t op_b,
    int m, int n, int k, const void* alpha, const void* a, cudaDataType type_a,
    int lda, long long stride_a, const void* b, cudaDataType type_b, int ldb,
    long long stride_b, const void* beta, void* c, cudaDataType type_c, int ldc,
    long long stride_c, int batch, cublasComputeType_t, cublasGemmAlgo_t) {
  const bool ta = op_a != CUBLAS_OP_N, tb = op_b != CUBLAS_OP_N;
  const Matrix left = {a,
                       {type_a, ta ? k : m, ta ? m : k, lda, batch, stride_a}};
  const Matrix right = {b,
                        {type_b, tb ? n : k, tb ? k : n, ldb, batch, stride_b}};
  const Matrix out = {c, {type_c, m, n, ldc, batch, stride_c}};
  const cublasStatus_t status = Multiply(*handle, k, left, right, out);
  if (status == CUBLAS_STATUS_SUCCESS && Computes()) {
    Compute({OperandOf(left, ta), OperandOf(right, tb), OperandOf(out, false),
             *static_cast<const float*>(alpha),
             *static_cast<const float*>(beta)});
  }
  return status;
}
cublasStatus_t cublasGemmEx(cublasHandle_t handle, cublasOperation_t op_a,
                            cublasOperation_t op_b, int m, int n, int k,
                            const void* alpha, const void* a,
                            cudaDataType type_a, int lda, const void* b,
                            cudaDataType type_b, int ldb, const void* beta,
                            void* c, cudaDataType type_c, int ldc,
                            cublasComputeType_t compute,
                            cublasGemmAlgo_t algorithm) {
  return cublasGemmStridedBatchedEx(handle, op_a, op_b, m, n, k, alpha, a,
                                    type_a, lda, 0, b, type_b, ldb, 0, beta, c,
                                    type_c, ldc, 0, 1, compute, algorithm);
}
cublasStatus_t cublasSgemmStridedBatched(
    cublasHandle_t handle, cublasOperation_t op_a, cublasOperation_t op_b,
    int m, int n, int k, const float* alpha, const float* a, int lda,
    long long stride_a, const float* b, int ldb, long long stride_b,
    const float* beta, float* c, int ldc, long long stride_c, int batch) {
  return cublasGemmStridedBatchedEx(
      handle, op_a, op_b, m, n, k, alpha, a, CUDA_R_32F, lda, stride_a, b,
      CUDA_R_32F, ldb, stride_b, beta, c, CUDA_R_32F, ldc, stride_c, batch,
      CUBLAS_COMPUTE_32F, CUBLAS_GEMM_DEFAULT);
}
cublasStatus_t cublasSgemm(cublasHandle_t handle, cublasOperation_t op_a,
                           cublasOperation_t op_b, int m, int n, int k,
                           const float* alpha, const float* a, int lda,
                           const float* b, int ldb, const float* beta, float* c,
                           int ldc) {
  return cublasSgemmStridedBatched(handle, op_a, op_b, m, n, k, alpha, a, lda,
                                   0, b, ldb, 0, beta, c, ldc, 0, 1);
}

cublasStatus_t cublasLtMatmulDescCreate(cublasLtMatmulDesc_t* operation,
                                        cublasComputeType_t, cudaDataType) {
  *operation = reinterpret_cast<cublasLtMatmulDesc_t>(new LtOperation);
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasLtMatmulDescDestroy(cublasLtMatmulDesc_t operation) {
  delete reinterpret_cast<LtOperation*>(operation);
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasLtMatmulDescSetAttribute(
    cublasLtMatmulDesc_t operation, cublasLtMatmulDescAttributes_t attribute,
    const void* value, size_t) {
  if (attribute == CUBLASLT_MATMUL_DESC_TRANSA) {
    reinterpret_cast<LtOperation*>(operation)->a_transposed =
        *static_cast<const int32_t*>(value) != CUBLAS_OP_N;
  }
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasLtMatrixLayoutCreate(cublasLtMatrixLayout_t* layout,
                                          cudaDataType type, uint64_t rows,
                                          uint64_t columns, int64_t leading) {
  *layout = reinterpret_cast<cublasLtMatrixLayout_t>(
      new Layout{type, static_cast<int64_t>(rows),
                 static_cast<int64_t>(columns), leading});
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasLtMatrixLayoutDestroy(cublasLtMatrixLayout_t layout) {
  delete &LayoutOf(layout);
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasLtMatrixLayoutSetAttribute(
    cublasLtMatrixLayout_t layout, cublasLtMatrixLayoutAttribute_t attribute,
    const void* value, size_t) {
  if (attribute == CUBLASLT_MATRIX_LAYOUT_BATCH_COUNT) {
    LayoutOf(layout).batch = *static_cast<const int32_t*>(value);
  } else if (attribute == CUBLASLT_MATRIX_LAYOUT_STRIDED_BATCH_OFFSET) {
    LayoutOf(layout).batch_stride = *static_cast<const int64_t*>(value);
  }
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasLtMatmulAlgoGetHeuristic(
    cublasLtHandle_t, cublasLtMatmulDesc_t, cublasLtMatrixLayout_t,
    cublasLtMatrixLayout_t, cublasLtMatrixLayout_t, cublasLtMatrixLayout_t,
    cublasLtMatmulPreference_t, int, cublasLtMatmulHeuristicResult_t* results,
    int* count) {
  *results = {};
  *count = 1;
  return CUBLAS_STATUS_SUCCESS;
}
cublasStatus_t cublasLtMatmul(cublasLtHandle_t, cublasLtMatmulDesc_t operation,
                              const void*, const void* a,
                              cublasLtMatrixLayout_t layout_a, const void* b,
                              cublasLtMatrixLayout_t layout_b, const void*,
                              const void*, cublasLtMatrixLayout_t, void* d,
                              cublasLtMatrixLayout_t layout_d,
                              const cublasLtMatmulAlgo_t*, void*, size_t,
                              cudaStream_t stream) {
  if (Computes()) {
    Log("invalid product: cuBLASLt has no values");
    return CUBLAS_STATUS_NOT_SUPPORTED;
  }
  const Layout& left = LayoutOf(layout_a);
  const bool ta = reinterpret_cast<LtOperation*>(operation)->a_transposed;
  return Multiply({CurrentDevice(), stream}, ta ? left.rows : left.columns,
                  {a, left}, {b, LayoutOf(layout_b)}, {d, LayoutOf(layout_d)});
}

}  // extern "C"
}  // namespace null_gpu
