// Implements decoder.h. Legend: T new ids, P positions, H hidden, A heads, K
// key/value heads, d head dimension.
#include "worker/train/decoder.h"

#include <algorithm>

#include "common/base/logging.h"

namespace diloco {
namespace {

constexpr int64_t kFirst = 256;  // Positions with room at once.

}  // namespace

Decoder::Decoder(const ModelConfig& config, const Backend& backend,
                 ModelWeights weights)
    : config_(config),
      weights_(std::move(weights)),
      transformer_(config, WithCache(backend.ops),
                   backend.activations.device()) {
  for (auto* cache : {&keys_1KPd_, &values_1KPd_}) {
    cache->resize(config.layers,
                  at::empty({1, config.kv_heads, 0, config.head_dim},
                            backend.activations));
  }
}

// By halves as much again, so that copying stays a small share.
void Decoder::Reserve(int64_t positions) {
  const int64_t room = keys_1KPd_[0].size(2);
  if (positions <= room) return;
  const int64_t more =
      std::min(config_.max_positions,
               std::max(positions, std::max(kFirst, room * 3 / 2)));
  for (auto* cache : {&keys_1KPd_, &values_1KPd_}) {
    for (at::Tensor& old_1KPd : *cache) {
      at::Tensor grown_1KPd = at::empty(
          {1, config_.kv_heads, more, config_.head_dim}, old_1KPd.options());
      grown_1KPd.narrow(2, 0, length_).copy_(old_1KPd.narrow(2, 0, length_));
      old_1KPd = grown_1KPd;
    }
  }
}

at::Tensor Decoder::Append(absl::Span<const int32_t> ids) {
  const int64_t count = static_cast<int64_t>(ids.size());
  DILOCO_CHECK(count >= 1 && (count == 1 || length_ == 0) &&
               length_ + count <= config_.max_positions)
      << count << " after " << length_;
  Reserve(length_ + count);
  const at::Device device = weights_.embedding.value.device();
  Transformer::Inputs inputs;
  inputs.ids_N =
      at::tensor(at::ArrayRef(ids.data(), ids.size()), at::kInt).to(device);
  inputs.packing.positions_N =
      at::arange(length_, length_ + count, at::kInt).to(device);
  next_block_ = 0;
  const at::Tensor logits_1V = transformer_.Logits(weights_, inputs, 1);
  length_ += count;
  return logits_1V.cpu().view(-1);
}

Ops Decoder::WithCache(Ops ops) {
  ops.attend = [this](const Qkv& x, const Packing&) -> Attended {
    const int64_t count = x.q_NAd.size(0);
    const auto extend = [&](const at::Tensor& cache, const at::Tensor& x_TKd) {
      cache.narrow(2, length_, count).copy_(x_TKd.transpose(0, 1));
      return cache.narrow(2, 0, length_ + count);
    };
    const size_t block = next_block_++;
    const at::Tensor out_1ATd = at::scaled_dot_product_attention(
        x.q_NAd.transpose(0, 1).unsqueeze(0),
        extend(keys_1KPd_[block], x.k_NKd),
        extend(values_1KPd_[block], x.v_NKd), /*attn_mask=*/{},
        /*dropout_p=*/0.0, /*is_causal=*/count > 1, /*scale=*/std::nullopt,
        /*enable_gqa=*/config_.heads != config_.kv_heads);
    return {out_1ATd[0].transpose(0, 1).contiguous(), {}};
  };
  return ops;
}

}  // namespace diloco
