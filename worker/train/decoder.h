// The transformer's forward pass for generation: new ids against a cache of
// keys and values. Used by generator.cc.
#ifndef WORKER_TRAIN_DECODER_H_
#define WORKER_TRAIN_DECODER_H_

#include <cstdint>
#include <vector>

#include "absl/types/span.h"
#include "worker/train/backend.h"
#include "worker/train/transformer.h"

namespace diloco {

// Not thread-safe.
class Decoder {
 public:
  Decoder(const ModelConfig& config, const Backend& backend,
          ModelWeights weights);
  Decoder(const Decoder&) = delete;

  // Forgets everything.
  void Reset() { length_ = 0; }
  int64_t length() const { return length_; }
  // Appends the ids (several only right after Reset) and returns the logits
  // [V] after the last, on the host. length() + ids.size() <= max_positions.
  at::Tensor Append(absl::Span<const int32_t> ids);

 private:
  void Reserve(int64_t positions);
  // Replaces attention by one that goes through the caches, block after block.
  Ops WithCache(Ops ops);

  const ModelConfig config_;
  const ModelWeights weights_;
  const Transformer transformer_;
  // Per block, [1, kv_heads, P, head_dim], with room for P positions.
  std::vector<at::Tensor> keys_1KPd_;
  std::vector<at::Tensor> values_1KPd_;
  int64_t length_ = 0;
  size_t next_block_ = 0;
};

}  // namespace diloco

#endif  // WORKER_TRAIN_DECODER_H_
