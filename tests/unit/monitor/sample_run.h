// The journal records of a small run, for the tests of this directory.
#ifndef TESTS_UNIT_MONITOR_SAMPLE_RUN_H_
#define TESTS_UNIT_MONITOR_SAMPLE_RUN_H_

#include <vector>

#include "coordinator/core/facts.h"

namespace diloco {

inline RunCreated SampleCreation(size_t fragments = 1, char lineage = 'a') {
  RunCreated created;
  created.run = "sample";
  created.lineage = std::string(16, lineage);
  created.fragments.resize(fragments);
  return created;
}

// The opening, close and version of a round of 1000 tokens.
inline std::vector<Fact> SampleRound(uint64_t round, double loss,
                                     uint32_t fragment = 0, double norm = 1) {
  RoundOpened opened;
  RoundClosed closed;
  VersionPublished published;
  opened.fragment = closed.fragment = published.fragment = fragment;
  opened.round = closed.round = published.round = published.version = round;
  closed.loss = loss;
  closed.members = {{"a", 1000, {}, 1000, {norm, 0}}};
  published.folded_tokens = 1000 * round;
  return {opened, closed, published};
}

}  // namespace diloco

#endif  // TESTS_UNIT_MONITOR_SAMPLE_RUN_H_
