#include "worker/train/kernels/cpu_ops.h"

#include <algorithm>
#include <atomic>
#include <functional>
#include <numeric>

#include "worker/train/kernels/host_memory.h"

namespace diloco {
namespace cpu {
namespace {

using In = Ops::In;
using Out = Ops::Out;

// Rows of one task, and of one partial sum of a weight gradient.
constexpr int64_t kTaskRows = 32;
// Packing does not pay for a product with fewer rows, as in generation.
constexpr int64_t kFewestRows = 4;

float* Data(In x) { return x.defined() ? x.data_ptr<float>() : nullptr; }

// Runs body(task, scratch). A thread takes the next task when it is free.
void RunTasks(int64_t tasks, int64_t scratch_elements,
              const std::function<void(int64_t, float*)>& body) {
  const int64_t threads = std::min<int64_t>(tasks, at::get_num_threads());
  const int64_t stride = (scratch_elements / 16 + 1) * 16;
  const at::Tensor scratch = CachedHostTensor({threads, stride});
  std::atomic<int64_t> next = threads;
  at::parallel_for(0, threads, 1, [&](int64_t begin, int64_t end) {
    for (int64_t thread = begin; thread < end; ++thread) {
      for (int64_t task = thread; task < tasks; task = next++) {
        body(task, Data(scratch) + thread * stride);
      }
    }
  });
}

template <typename Body>
void ForRows(int64_t rows, const Body& body) {
  at::parallel_for(0, at::divup(rows, kTaskRows), 1,
                   [&](int64_t begin, int64_t end) {
                     for (int64_t row = begin * kTaskRows;
                          row < std::min(rows, end * kTaskRows); ++row) {
                       body(row);
                     }
                   });
}

Rows RowsAt(In x, int64_t row, int64_t column) {
  if (!x.defined()) return {};
  return {Data(x) + row * x.stride(0) + column * x.stride(1), x.stride(0)};
}

Matrix MatrixAt(In x, int64_t row, int64_t column) {
  return {RowsAt(x, row, column).data, x.stride(0), x.stride(1)};
}

// Each task packs its own block of b, so rows are divided only as far as it
// takes to give all threads equal work.
void Product(const Kernels& kernels, In a, In b, In addend, Out out) {
  const int64_t m = a.size(0);
  const int64_t n = b.size(1);
  const int64_t threads = at::get_num_threads();
  const int64_t width = at::divup(at::divup(n, at::divup(n, kBlock)), 16) * 16;
  const int64_t blocks = at::divup(n, width);
  const int64_t cuts =
      blocks >= 16 * threads ? 1 : threads / std::gcd(blocks, threads);
  const int64_t height = std::max(kStrip, at::divup(at::divup(m, cuts), 6) * 6);
  const int64_t bands = at::divup(m, height);
  RunTasks(blocks * bands, kProductScratch, [&](int64_t task, float* scratch) {
    const int64_t i = task % bands * height;
    const int64_t j = task / bands * width;
    kernels.product(std::min(height, m - i), std::min(width, n - j), a.size(1),
                    MatrixAt(a, i, 0), MatrixAt(b, 0, j), RowsAt(addend, i, j),
                    RowsAt(out, i, j), scratch);
  });
}

// Runs body(head, first token, head number, scratch) for each query head of
// each document.
template <typename Body>
void ForHeads(const Qkv& x, const Attended& y, const Packing& packing,
              const Body& body) {
  const int64_t heads = x.q_NAd.size(1);
  const int64_t group = heads / x.k_NKd.size(1);
  const int64_t dim = x.q_NAd.size(2);
  const auto* boundaries = packing.boundaries.const_data_ptr<int32_t>();
  RunTasks((packing.boundaries.numel() - 1) * heads,
           AttentionScratch(packing.sequence_length, dim),
           [&](int64_t task, float* scratch) {
             const int64_t first = boundaries[task / heads];
             const int64_t h = task % heads;
             body(Head{.length = boundaries[task / heads + 1] - first,
                       .dim = dim,
                       .q = RowsAt(x.q_NAd, first, h),
                       .k = RowsAt(x.k_NKd, first, h / group),
                       .v = RowsAt(x.v_NKd, first, h / group),
                       .out = RowsAt(y.out_NAd, first, h),
                       .log_sum = RowsAt(y.saved[0], h, first).data},
                  first, h, scratch);
           });
}

Attended Attend(const Kernels& kernels, const Qkv& x, const Packing& packing) {
  Attended y = {CachedHostTensor(x.q_NAd.sizes()),
                {CachedHostTensor({x.q_NAd.size(1), x.q_NAd.size(0)})}};
  ForHeads(x, y, packing,
           [&](const Head& head, int64_t, int64_t, float* scratch) {
             kernels.attend(head, scratch);
           });
  return y;
}

void AttendBackward(const Kernels& kernels, In dout, const Qkv& x,
                    const Attended& y, const Packing& packing,
                    const Qkv& gradients) {
  const bool grouped = x.q_NAd.size(1) != x.k_NKd.size(1);
  const at::Tensor dk =
      grouped ? CachedHostTensor(dout.sizes()) : gradients.k_NKd;
  const at::Tensor dv =
      grouped ? CachedHostTensor(dout.sizes()) : gradients.v_NKd;
  ForHeads(x, y, packing,
           [&](const Head& head, int64_t first, int64_t h, float* scratch) {
             kernels.attend_backward(
                 head,
                 {RowsAt(dout, first, h), RowsAt(gradients.q_NAd, first, h),
                  RowsAt(dk, first, h), RowsAt(dv, first, h)},
                 scratch);
           });
  if (!grouped) return;
  SumHeads(dk, gradients.k_NKd);
  SumHeads(dv, gradients.v_NKd);
}

// Addresses the rows of a tensor without asking it each time.
class RowPointers {
 public:
  explicit RowPointers(In x) : rows_(RowsAt(x, 0, 0)) {}
  float* operator[](int64_t row) const { return rows_.data + row * rows_.row; }

 private:
  const Rows rows_;
};

Normed Norm(const Kernels& kernels, In x_ND, In w_D, double eps) {
  Normed out = {CachedHostTensor(x_ND.sizes()),
                CachedHostTensor({x_ND.size(0), 1})};
  const RowPointers x(x_ND), y(out.y_ND), rstd(out.rstd_N1);
  ForRows(x_ND.size(0), [&, w = Data(w_D)](int64_t i) {
    *rstd[i] =
        kernels.norm(w_D.numel(), x[i], w, static_cast<float>(eps), y[i]);
  });
  return out;
}

at::Tensor NormBackward(const Kernels& kernels, In dy_ND, In x_ND, In w_D,
                        In rstd_N1, In residual_ND, Out dw_D) {
  at::Tensor dx_ND = CachedHostTensor(x_ND.sizes());
  const at::Tensor partial =
      CachedHostTensor({at::divup(x_ND.size(0), kTaskRows), w_D.numel()})
          .zero_();
  const RowPointers dy(dy_ND), x(x_ND), rstd(rstd_N1), residual(residual_ND),
      dx(dx_ND), dw(partial);
  ForRows(x_ND.size(0), [&, w = Data(w_D)](int64_t i) {
    kernels.norm_backward(w_D.numel(), dy[i], x[i], w, *rstd[i], residual[i],
                          dx[i], dw[i / kTaskRows]);
  });
  dw_D.add_(partial.sum(0));
  return dx_ND;
}

void Rotate(const Kernels& kernels, const RopeTable& table, In positions_N,
            float sign, Out x_NAd) {
  const RowPointers cos(table.cos), sin(table.sin), x(x_NAd);
  const auto* at = positions_N.const_data_ptr<int32_t>();
  ForRows(x_NAd.size(0), [&](int64_t i) {
    kernels.rotate(x_NAd.size(1), x_NAd.size(2) / 2, cos[at[i]], sin[at[i]],
                   sign, x[i]);
  });
}

at::Tensor SwiGlu(const Kernels& kernels, In gate_up) {
  at::Tensor y_NF = CachedHostTensor({gate_up.size(0), gate_up.size(1) / 2});
  const RowPointers x(gate_up), y(y_NF);
  ForRows(y_NF.size(0),
          [&](int64_t i) { kernels.swiglu(y_NF.size(1), x[i], y[i]); });
  return y_NF;
}

void SwiGluBackward(const Kernels& kernels, In dy_NF, Out gate_up) {
  const RowPointers x(gate_up), dy(dy_NF);
  ForRows(dy_NF.size(0), [&](int64_t i) {
    kernels.swiglu_backward(dy_NF.size(1), dy[i], x[i]);
  });
}

at::Tensor CrossEntropy(const Kernels& kernels, In targets_N, double z_factor,
                        double scale, Out logits_NV) {
  at::Tensor losses_N2 = CachedHostTensor({logits_NV.size(0), 2});
  const RowPointers logits(logits_NV), losses(losses_N2);
  const auto* targets = targets_N.const_data_ptr<int32_t>();
  ForRows(logits_NV.size(0), [&](int64_t i) {
    kernels.cross_entropy(logits_NV.size(1), targets[i],
                          static_cast<float>(z_factor),
                          static_cast<float>(scale), logits[i], losses[i]);
  });
  return losses_N2;
}

at::Tensor SumSquares(const Kernels& kernels, In flat) {
  constexpr int64_t kPiece = 1 << 14;
  std::vector<double> sums(at::divup(flat.numel(), kPiece));
  ForRows(std::ssize(sums), [&, x = Data(flat)](int64_t i) {
    sums[i] = kernels.sum_squares(std::min(kPiece, flat.numel() - i * kPiece),
                                  x + i * kPiece);
  });
  return at::scalar_tensor(std::accumulate(sums.begin(), sums.end(), 0.0),
                           at::kDouble);
}

void AccumulateByProduct(Ops& ops) {
  ops.accumulate = [product = ops.product](In a, In b, Out grad) {
    product(a, b, grad, grad);
  };
}

}  // namespace
}  // namespace cpu

void UseCpuKernels(const cpu::Kernels& kernels, Ops& ops) {
  ops.empty = [](at::IntArrayRef sizes, Ops::In) {
    return CachedHostTensor(sizes);
  };
  ops.norm = std::bind_front(cpu::Norm, kernels);
  ops.norm_backward = std::bind_front(cpu::NormBackward, kernels);
  ops.rotate = std::bind_front(cpu::Rotate, kernels);
  ops.attend = std::bind_front(cpu::Attend, kernels);
  ops.attend_backward = std::bind_front(cpu::AttendBackward, kernels);
  ops.swiglu = std::bind_front(cpu::SwiGlu, kernels);
  ops.swiglu_backward = std::bind_front(cpu::SwiGluBackward, kernels);
  ops.cross_entropy = std::bind_front(cpu::CrossEntropy, kernels);
  ops.sum_squares = std::bind_front(cpu::SumSquares, kernels);
}

void UseCpuProducts(const cpu::Kernels& kernels, Ops& ops) {
  ops.product = [kernels, blas = ops.product](Ops::In a, Ops::In b,
                                              Ops::In addend, Ops::Out out) {
    if (a.size(0) < cpu::kFewestRows) return blas(a, b, addend, out);
    cpu::Product(kernels, a, b, addend, out);
  };
  cpu::AccumulateByProduct(ops);
}

void UseBf16Products(Ops& ops) {
  ops.product = [](Ops::In a, Ops::In b, Ops::In addend, Ops::Out out) {
    const at::Tensor product = at::mm(a.to(at::kBFloat16), b.to(at::kBFloat16));
    if (addend.defined()) {
      at::add_out(out, addend, product);
    } else {
      out.copy_(product);
    }
  };
  cpu::AccumulateByProduct(ops);
}

}  // namespace diloco
