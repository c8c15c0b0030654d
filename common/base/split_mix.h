// SplitMix64 (Steele, Lea and Flood 2014), for reproducible random bits.
#ifndef COMMON_BASE_SPLIT_MIX_H_
#define COMMON_BASE_SPLIT_MIX_H_

#include <cstdint>

namespace diloco {

// Returns the draw after state `x`. Every input bit reaches every output bit.
inline uint64_t SplitMix64(uint64_t x) {
  x += 0x9e3779b97f4a7c15u;
  x = (x ^ (x >> 30)) * 0xbf58476d1ce4e5b9u;
  x = (x ^ (x >> 27)) * 0x94d049bb133111ebu;
  return x ^ (x >> 31);
}

}  // namespace diloco

#endif  // COMMON_BASE_SPLIT_MIX_H_
