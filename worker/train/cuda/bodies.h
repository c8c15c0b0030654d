// The bodies of our CUDA kernels. nvcc compiles them for the GPU, and the tests
// compile them for the host. A body sees its thread block only through `Block`:
//
//   block.index          the block's number in the grid
//   block.shared         2 * kThreads floats of shared memory
//   block.Threads(f)     runs f(thread) on every thread, then a barrier
//
// Each block handles one row. T is the element type, of which a thread loads N
// at a time. All arithmetic is in fp32.
#ifndef WORKER_TRAIN_CUDA_BODIES_H_
#define WORKER_TRAIN_CUDA_BODIES_H_

#include <cfloat>
#include <cmath>
#include <cstdint>
#include <cstring>

#include "worker/train/cuda/plugin.h"

namespace diloco::cuda {

#ifdef __CUDACC__
#define DILOCO_DEVICE __device__
#else
#define DILOCO_DEVICE
#endif

inline constexpr int kThreads = 256;

struct Bf16 {
  uint16_t bits;
};

DILOCO_DEVICE inline float Widen(float x) { return x; }
DILOCO_DEVICE inline float Widen(Bf16 x) {
  const uint32_t bits = static_cast<uint32_t>(x.bits) << 16;
  float value;
  memcpy(&value, &bits, sizeof(value));
  return value;
}

DILOCO_DEVICE inline void Assign(float& to, float x) { to = x; }
// Rounds to nearest even.
DILOCO_DEVICE inline void Assign(Bf16& to, float x) {
  uint32_t bits;
  memcpy(&bits, &x, sizeof(bits));
  const bool nan = (bits & 0x7fffffffu) > 0x7f800000u;
  to.bits = nan ? 0x7fc0 : (bits + 0x7fff + (bits >> 16 & 1)) >> 16;
}

template <typename T, int N>
struct alignas(sizeof(T) * N) Pack {
  T at[N];
};

template <typename T, int N>
struct RotateBody {
  RotateArgs args;

  template <typename Block>
  DILOCO_DEVICE void operator()(Block block) const {
    auto* row =
        static_cast<Pack<T, N>*>(args.x) + block.index * (args.stride / N);
    const int64_t angles = args.positions[block.index] * args.half;
    const int half = static_cast<int>(args.half / N);
    block.Threads([&](int thread) {
      for (int i = thread; i < args.heads * half; i += kThreads) {
        Pack<T, N>* pair = row + i / half * 2 * half + i % half;
        Pack<T, N> a = pair[0];
        Pack<T, N> b = pair[half];
        for (int j = 0; j < N; ++j) {
          const int64_t angle = angles + i % half * N + j;
          const float cos = args.cos[angle];
          const float sin = args.sin[angle] * args.sign;
          const float x = Widen(a.at[j]);
          const float y = Widen(b.at[j]);
          Assign(a.at[j], x * cos - y * sin);
          Assign(b.at[j], y * cos + x * sin);
        }
        pair[0] = a;
        pair[half] = b;
      }
    });
  }
};

template <typename T, int N>
struct SwiGluBody {
  SwiGluArgs args;

  template <typename Block>
  DILOCO_DEVICE void operator()(Block block) const {
    const int64_t width = args.width / N;
    auto* gate =
        static_cast<Pack<T, N>*>(args.gate_up) + block.index * 2 * width;
    auto* y = static_cast<Pack<T, N>*>(args.y) + block.index * width;
    block.Threads([&](int thread) {
      for (int64_t i = thread; i < width; i += kThreads) {
        Pack<T, N> g = gate[i];
        Pack<T, N> u = gate[width + i];
        if (args.backward) {
          Backward(y[i], g, u);
          gate[i] = g;
          gate[width + i] = u;
        } else {
          y[i] = Forward(g, u);
        }
      }
    });
  }

  DILOCO_DEVICE static Pack<T, N> Forward(Pack<T, N> gate, Pack<T, N> up) {
    for (int j = 0; j < N; ++j) {
      const float x = Widen(gate.at[j]);
      Assign(up.at[j], x / (1 + expf(-x)) * Widen(up.at[j]));
    }
    return up;
  }

  DILOCO_DEVICE static void Backward(Pack<T, N> dy, Pack<T, N>& gate,
                                     Pack<T, N>& up) {
    for (int j = 0; j < N; ++j) {
      const float x = Widen(gate.at[j]);
      const float sigmoid = 1 / (1 + expf(-x));
      const float scaled = Widen(dy.at[j]) * sigmoid;
      Assign(gate.at[j], scaled * Widen(up.at[j]) * (1 + x * (1 - sigmoid)));
      Assign(up.at[j], scaled * x);
    }
  }
};

// Reads a row twice and writes it once.
template <typename T, int N>
struct CrossEntropyBody {
  CrossEntropyArgs args;

  template <typename Block>
  DILOCO_DEVICE void operator()(Block block) const {
    const int64_t packs = args.vocab / N;
    auto* row = static_cast<Pack<T, N>*>(args.logits) + block.index * packs;
    const float log_z = LogSumExp(block, row, packs);
    const int32_t target = args.targets[block.index];
    const float scale = target < 0 ? 0 : args.scale;
    const float factor = scale * (1 + 2 * args.z_factor * log_z);
    block.Threads([&](int thread) {
      if (thread != 0) return;
      float* losses = args.losses + 2 * block.index;
      losses[0] =
          target < 0 ? 0 : log_z - Widen(row[target / N].at[target % N]);
      losses[1] = target < 0 ? 0 : args.z_factor * log_z * log_z;
    });
    block.Threads([&](int thread) {
      for (int64_t i = thread; i < packs; i += kThreads) {
        Pack<T, N> x = row[i];
        for (int j = 0; j < N; ++j) {
          const float hit = i * N + j == target ? scale : 0;
          Assign(x.at[j], expf(Widen(x.at[j]) - log_z) * factor - hit);
        }
        row[i] = x;
      }
    });
  }

  template <typename Block>
  DILOCO_DEVICE static float LogSumExp(Block block, const Pack<T, N>* row,
                                       int64_t packs) {
    float* tops = block.shared;
    float* sums = block.shared + kThreads;
    block.Threads([&](int thread) {
      float top = -FLT_MAX;
      float sum = 0;
      for (int64_t i = thread; i < packs; i += kThreads) {
        const Pack<T, N> x = row[i];
        const float before = top;
        for (int j = 0; j < N; ++j) top = fmaxf(top, Widen(x.at[j]));
        sum *= expf(before - top);
        for (int j = 0; j < N; ++j) sum += expf(Widen(x.at[j]) - top);
      }
      tops[thread] = top;
      sums[thread] = sum;
    });
    for (int half = kThreads / 2; half > 0; half /= 2) {
      block.Threads([&](int thread) {
        if (thread >= half) return;
        const int other = thread + half;
        const float top = fmaxf(tops[thread], tops[other]);
        sums[thread] = sums[thread] * expf(tops[thread] - top) +
                       sums[other] * expf(tops[other] - top);
        tops[thread] = top;
      });
    }
    return tops[0] + logf(sums[0]);
  }
};

}  // namespace diloco::cuda

#endif  // WORKER_TRAIN_CUDA_BODIES_H_
