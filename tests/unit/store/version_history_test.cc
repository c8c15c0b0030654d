#include "coordinator/store/version_history.h"

#include <random>

#include "tests/support/catch.h"

namespace diloco {
namespace {

// Returns what an export of `version` reports: each worker's updates and
// tokens, and the version of the newest evaluation.
std::map<uint32_t, uint64_t> Report(const VersionHistory& history,
                                    uint64_t version) {
  std::map<uint32_t, uint64_t> report;
  for (const auto& [made, step] : history.made) {
    if (made > version) break;
    for (const auto& [worker, share] : step.members) {
      report[2 * worker] += share.updates;
      report[2 * worker + 1] += share.tokens;
    }
  }
  report[UINT32_MAX] =
      std::prev(history.evaluations.upper_bound(version))->first;
  return report;
}

TEST_CASE(
    "a condensed history is bounded, and reports the same of kept versions") {
  std::mt19937 random(GENERATE(1, 2, 3));
  VersionHistory whole;
  whole.evaluations[0] = {};
  VersionHistory condensed = whole;
  std::set<uint64_t> kept;
  for (uint64_t version = 1; version <= 20'000; ++version) {
    const VersionHistory::Made step = {
        .version = version,
        .members = {
            {static_cast<uint32_t>(random() % 4), {1, random() % 100}}}};
    whole.made[version] = condensed.made[version] = step;
    if (random() % 7 == 0)
      whole.evaluations[version] = condensed.evaluations[version] = {};
    if (random() % 1000 == 0) kept.insert(version);
    if (version % 500 == 0) condensed.Condense(kept, /*stretches=*/64);
  }
  CHECK(condensed.made.size() <= 2 * 64 + 1 + kept.size());
  CHECK(condensed.made.size() >= 32);
  CHECK(condensed.evaluations.size() <= condensed.made.size() + 1);
  kept.insert(20'000);
  for (const uint64_t version : kept)
    CHECK(Report(condensed, version) == Report(whole, version));
}

}  // namespace
}  // namespace diloco
