// A lineage id begins with bytes that name its run. A run and the forks that
// continue it form a family, and share the first of those bytes.
#ifndef COMMON_PROTOCOL_LINEAGE_H_
#define COMMON_PROTOCOL_LINEAGE_H_

#include <string>

namespace diloco {

inline constexpr size_t kLineageFamilyBytes = 4;
inline constexpr size_t kLineageRunBytes = 6;

// Returns whether the lineages belong to different runs of one family. A worker
// may move between such runs with its scratch directory.
inline bool AreRelatedRuns(const std::string& a, const std::string& b) {
  const auto share = [&](size_t bytes) {
    return a.compare(0, bytes, b, 0, bytes) == 0;
  };
  return share(kLineageFamilyBytes) && !share(kLineageRunBytes);
}

}  // namespace diloco

#endif  // COMMON_PROTOCOL_LINEAGE_H_
