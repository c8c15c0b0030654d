// Defines which training state is sharded across the ranks of an island.
#ifndef COMMON_MODEL_SHARDING_H_
#define COMMON_MODEL_SHARDING_H_

namespace diloco {

enum class Sharding {
  kNone,
  kOptimizer,  // Shards master weights and AdamW's moments (ZeRO 1).
  kGradients,  // Shards the gradients as well (ZeRO 2).
};

inline constexpr Sharding kShardings[] = {Sharding::kNone, Sharding::kOptimizer,
                                          Sharding::kGradients};
inline constexpr int kMaxRanks = 1024;

constexpr const char* ShardingName(Sharding sharding) {
  constexpr const char* kNames[] = {"none", "optimizer", "gradients"};
  return kNames[static_cast<int>(sharding)];
}

}  // namespace diloco

#endif  // COMMON_MODEL_SHARDING_H_
