// Implements permutation.h.
#include "common/data/permutation.h"

#include "common/base/little_endian.h"
#include "common/base/logging.h"
#include "common/base/split_mix.h"

namespace diloco {

uint64_t SeedFor(uint64_t run_seed, const Digest& digest) {
  return run_seed ^ LoadLe<uint64_t>(digest.bytes.data());
}

Permutation::Permutation(uint64_t size, uint64_t seed, uint64_t epoch)
    : size_(size) {
  DILOCO_CHECK(size >= 1 && size <= uint64_t{1} << 62) << size;
  while (uint64_t{1} << (2 * half_bits_) < size) ++half_bits_;
  uint64_t key = SplitMix64(SplitMix64(seed) ^ epoch);
  for (uint64_t& round_key : keys_) {
    key = SplitMix64(key);
    round_key = key;
  }
}

uint64_t Permutation::At(uint64_t position) const {
  DILOCO_CHECK(position < size_) << position << " of " << size_;
  const uint64_t mask = (uint64_t{1} << half_bits_) - 1;
  uint64_t value = position;
  // The network permutes up to four times `size_` values; walking along its
  // cycle until one is inside permutes [0, size_).
  do {
    uint64_t left = value >> half_bits_;
    uint64_t right = value & mask;
    for (const uint64_t key : keys_) {
      const uint64_t next = left ^ (SplitMix64(right ^ key) & mask);
      left = right;
      right = next;
    }
    value = left << half_bits_ | right;
  } while (value >= size_);
  return value;
}

}  // namespace diloco
