// The matrix product. The right side is packed into panels as wide as a tile.
// Six rows of the left side stay in L1 while the panels stream past from L2,
// and a tile of the result is summed in registers.
#ifndef WORKER_TRAIN_CPU_SIMD_PRODUCT_H_
#define WORKER_TRAIN_CPU_SIMD_PRODUCT_H_

#include "worker/train/cpu/simd.h"
#include "worker/train/cpu/simd_vector.h"

namespace diloco::cpu {

template <typename Isa>
class SimdProduct {
  using S = SimdVector<Isa>;
  using V = typename S::V;
  static constexpr int kHeight = 6;

 public:
  static constexpr int64_t kWidth = Isa::kTileVectors * S::kLanes;

  // Panels of `depth` rows of kWidth columns, padded with zeros.
  struct Packed {
    const float* data;
    int64_t depth;
    // The part from (row, column) on. The column is a multiple of kWidth.
    Packed From(int64_t row, int64_t column) const {
      return {data + column * depth + row * kWidth, depth};
    }
  };

  static Rows At(Rows x, int64_t row, int64_t column = 0) {
    return {x.data == nullptr ? nullptr : x.data + row * x.row + column, x.row};
  }
  static Matrix At(Matrix x, int64_t row, int64_t column) {
    return {x.data + row * x.row + column * x.column, x.row, x.column};
  }

  // Packs b[k, n] at `scratch`, and moves that pointer past it.
  [[gnu::noinline]] static Packed Pack(int64_t k, int64_t n, Matrix b,
                                       float*& scratch) {
    float* const to = scratch;
    scratch += k * S::RoundUp(n, kWidth);
    const int64_t whole = n - n % kWidth;
    if (whole < n) memset(to + whole * k, 0, k * kWidth * sizeof(float));
    if (b.column != 1) {
      PackTransposed(k, n, b, to);
      return {to, k};
    }
    for (int64_t p = 0; p < k; ++p) {
      const float* from = b.data + p * b.row;
      for (int64_t j = 0; j < whole; j += kWidth) {
        __builtin_prefetch(from + 4 * b.row + j);
        memcpy(to + j * k + p * kWidth, from + j, kWidth * sizeof(float));
      }
      if (whole == n) continue;
      memcpy(to + whole * k + p * kWidth, from + whole,
             (n - whole) * sizeof(float));
    }
    return {to, k};
  }

  // out[m, n] = a[m, k] b[k, n] + addend.
  [[gnu::noinline]] static void Multiply(int64_t m, int64_t n, int64_t k,
                                         Matrix a, Packed b, Rows addend,
                                         Rows out) {
    for (int64_t i = 0; i < m; i += kHeight) {
      const int64_t rows = S::Min(kHeight, m - i);
      for (int64_t j = 0; j < n; j += kWidth) {
        const int64_t columns = S::Min(kWidth, n - j);
        const float* panel = b.From(0, j).data;
        if (columns % S::kLanes == 0) {
          AnyTile(rows, columns, k, At(a, i, 0), panel, At(addend, i, j),
                  At(out, i, j));
        } else {
          EdgeTile(rows, columns, k, At(a, i, 0), panel, At(addend, i, j),
                   At(out, i, j));
        }
      }
    }
  }

  static void Product(int64_t m, int64_t n, int64_t k, Matrix a, Matrix b,
                      Rows addend, Rows out, float* scratch) {
    const int64_t passes = (k + kBlock - 1) / kBlock;
    const int64_t most = S::RoundUp((k + passes - 1) / passes, 16);
    for (int64_t p = 0; p < k; p += most, addend = out) {
      const int64_t depth = S::Min(most, k - p);
      float* strip = scratch;
      const Packed packed = Pack(depth, n, At(b, p, 0), strip);
      if (a.column == 1) {
        Multiply(m, n, depth, At(a, 0, p), packed, addend, out);
        continue;
      }
      for (int64_t i = 0; i < m; i += kStrip) {
        const int64_t rows = S::Min(kStrip, m - i);
        PackStrip(rows, depth, At(a, i, p), strip);
        for (int64_t r = 0; r < rows; r += kHeight) {
          Multiply(S::Min(kHeight, rows - r), n, depth,
                   {strip + r * depth, 1, kHeight}, packed, At(addend, i + r),
                   At(out, i + r));
        }
      }
    }
  }

  static double Exercise(float* scratch) {
    constexpr int64_t kRows = 200 * kHeight;
    constexpr int64_t kDepth = 6144 / kWidth;
    Multiply(kRows, kWidth, kDepth, {scratch, 0, 1}, {scratch, kDepth}, {},
             {scratch + kDepth * kWidth, 0});
    return 2.0 * kRows * kWidth * kDepth;
  }

 private:
  template <int kRows, int kVectors>
  [[gnu::noinline]] static void Tile(int64_t k, const float* a, int64_t a_row,
                                     int64_t a_column, const float* b,
                                     Rows addend, Rows out) {
    V sum[kRows][kVectors];
#pragma GCC unroll 6
    for (int i = 0; i < kRows; ++i) {
#pragma GCC unroll 4
      for (int j = 0; j < kVectors; ++j) {
        sum[i][j] = V{};
        __builtin_prefetch(out.data + i * out.row + j * S::kLanes, 1);
      }
    }
#pragma GCC unroll 2
    for (int64_t p = 0; p < k; ++p, a += a_column, b += kWidth) {
#pragma GCC unroll 6
      for (int i = 0; i < kRows; ++i) {
#pragma GCC unroll 4
        for (int j = 0; j < kVectors; ++j) {
          sum[i][j] += a[i * a_row] * S::Load(b + j * S::kLanes);
        }
      }
    }
#pragma GCC unroll 6
    for (int i = 0; i < kRows; ++i) {
#pragma GCC unroll 4
      for (int j = 0; j < kVectors; ++j) {
        V value = sum[i][j];
        if (addend.data != nullptr) {
          value += S::Load(addend.data + i * addend.row + j * S::kLanes);
        }
        S::Store(value, out.data + i * out.row + j * S::kLanes);
      }
    }
  }

  // Runs the smallest tile that covers `rows` and `columns`.
  template <int kRows = kHeight, int kVectors = Isa::kTileVectors>
  static void AnyTile(int64_t rows, int64_t columns, int64_t k, Matrix a,
                      const float* b, Rows addend, Rows out) {
    if constexpr (kRows > 1 && kVectors == Isa::kTileVectors) {
      if (rows < kRows) {
        return AnyTile<kRows - 1>(rows, columns, k, a, b, addend, out);
      }
    }
    if constexpr (kVectors > 1) {
      if (columns <= (kVectors - 1) * S::kLanes) {
        return AnyTile<kRows, kVectors - 1>(rows, columns, k, a, b, addend,
                                            out);
      }
    }
    Tile<kRows, kVectors>(k, a.data, a.row, a.column, b, addend, out);
  }

  // A tile that ends inside a vector.
  static void EdgeTile(int64_t rows, int64_t columns, int64_t k, Matrix a,
                       const float* b, Rows addend, Rows out) {
    float tile[kHeight * kWidth] = {};
    for (int64_t i = 0; i < rows && addend.data != nullptr; ++i) {
      memcpy(tile + i * kWidth, addend.data + i * addend.row,
             columns * sizeof(float));
    }
    AnyTile(rows, columns, k, a, b, {tile, kWidth}, {tile, kWidth});
    for (int64_t i = 0; i < rows; ++i) {
      memcpy(out.data + i * out.row, tile + i * kWidth,
             columns * sizeof(float));
    }
  }

  // Copies rows of a column-major matrix so that each six are contiguous.
  static void PackStrip(int64_t rows, int64_t k, Matrix a, float* to) {
    const int64_t whole = rows - rows % kHeight;
    for (int64_t p = 0; p < k; ++p, to += kHeight) {
      const float* from = a.data + p * a.column;
      for (int i = 0; i < kStrip; i += 16) {
        __builtin_prefetch(from + 8 * a.column + i);
      }
      for (int64_t i = 0; i < whole; i += kHeight) {
        memcpy(to + i * k, from + i, kHeight * sizeof(float));
      }
      for (int64_t i = whole; i < rows; ++i)
        to[whole * k + i - whole] = from[i];
    }
  }

  static void PackTransposed(int64_t k, int64_t n, Matrix b, float* packed) {
    for (int64_t j = 0; j < n; j += 4) {
      const float* from = b.data + j * b.column;
      float* to = packed + (j - j % kWidth) * k + j % kWidth;
      const int64_t columns = S::Min(4, n - j);
      int64_t p = 0;
      for (; columns == 4 && p + 4 <= k; p += 4) {
        __builtin_prefetch(from + (4 + p / 4 % 4) * b.column + p);
        TransposeFour(from + p, b.column, to + p * kWidth);
      }
      for (; p < k; ++p) {
        for (int64_t c = 0; c < columns; ++c) {
          to[p * kWidth + c] = from[c * b.column + p];
        }
      }
    }
  }

  static void TransposeFour(const float* from, int64_t stride, float* to) {
    using Four = float __attribute__((vector_size(16)));
    const auto load = [=](int i) {
      Four row;
      memcpy(&row, from + i * stride, sizeof(row));
      return row;
    };
    const auto store = [=](int i, Four row) {
      memcpy(to + i * kWidth, &row, sizeof(row));
    };
    const Four a = __builtin_shufflevector(load(0), load(1), 0, 4, 1, 5);
    const Four b = __builtin_shufflevector(load(2), load(3), 0, 4, 1, 5);
    const Four c = __builtin_shufflevector(load(0), load(1), 2, 6, 3, 7);
    const Four d = __builtin_shufflevector(load(2), load(3), 2, 6, 3, 7);
    store(0, __builtin_shufflevector(a, b, 0, 1, 4, 5));
    store(1, __builtin_shufflevector(a, b, 2, 3, 6, 7));
    store(2, __builtin_shufflevector(c, d, 0, 1, 4, 5));
    store(3, __builtin_shufflevector(c, d, 2, 3, 6, 7));
  }
};

}  // namespace diloco::cpu

#endif  // WORKER_TRAIN_CPU_SIMD_PRODUCT_H_
