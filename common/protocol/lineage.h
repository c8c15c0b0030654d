// A lineage id begins with bytes that name its run. A run and the forks that
// continue it form a family, and share the first of those bytes.
#ifndef COMMON_PROTOCOL_LINEAGE_H_
#define COMMON_PROTOCOL_LINEAGE_H_

#include <string>

namespace diloco {

inline constexpr size_t kLineageFamilyBytes = 4;
inline constexpr size_t kLineageRunBytes = 6;

// Returns whether the lineages belong to one run, before and after a rollback.
inline bool AreOfOneRun(const std::string& a, const std::string& b) {
  return a.compare(0, kLineageRunBytes, b, 0, kLineageRunBytes) == 0;
}

// Returns whether the lineages belong to different runs of one family. A worker
// may move between such runs with its scratch directory.
inline bool AreRelatedRuns(const std::string& a, const std::string& b) {
  return a.compare(0, kLineageFamilyBytes, b, 0, kLineageFamilyBytes) == 0 &&
         !AreOfOneRun(a, b);
}

}  // namespace diloco

#endif  // COMMON_PROTOCOL_LINEAGE_H_
