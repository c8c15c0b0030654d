// Records what an export reports about the versions in the current lineage. It
// lives in the journal's summary, so an export reads only the newest segment.
#ifndef COORDINATOR_STORE_VERSION_HISTORY_H_
#define COORDINATOR_STORE_VERSION_HISTORY_H_

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "coordinator/core/state.h"

namespace diloco {

struct Evaluation {
  double loss = 0;  // Nats per token.
  uint64_t tokens = 0;
  // The losses on eval.sets.
  std::map<std::string, double> sets = {};
};

struct VersionHistory {
  // Describes the outer step that made one version of one fragment.
  struct Made {
    uint32_t fragment = 0;
    uint64_t version = 0;
    uint64_t folded_tokens = 0;  // The run's total so far.
    double loss = 0;
    // The number of changes of settings before the version's round opened.
    uint64_t settings = 0;
    // A worker's share of all steps since the previous entry. The key in
    // `members` is a number in `workers`.
    struct Share {
      uint64_t updates = 0, tokens = 0;
    };
    std::vector<std::pair<uint32_t, Share>> members = {};
    // The run's total tokens so far, by the numbers in `sources`.
    std::vector<uint64_t> source_tokens = {};
    uint64_t round = 0;  // The round of several parts that it completes, or 0.
    bool mid_sync = false;  // Further parts of its round follow.
  };

  // Call it with each journal record in order. `state` already includes the
  // record.
  void Learn(const Fact& fact, const State& state);

  // Keeps the entries of `versions`, and a point of the loss curve in each of
  // up to `stretches` parts of the run. The totals of the entries that stay do
  // not change.
  void Condense(const std::set<uint64_t>& versions, uint64_t stretches);

  // The complete evaluations and the versions made, both keyed by the version
  // of the whole global model.
  std::map<uint64_t, Evaluation> evaluations;
  std::map<uint64_t, Made> made;

  std::map<uint32_t, Made> under_way;  // Each fragment's open round.
  std::map<std::string, uint32_t> workers;
  std::vector<SettingsChanged> settings;
  uint64_t first_tokens = 0;  // A fork that continues a run starts with these.
  std::map<std::string, uint32_t> sources;
  std::string trunk;  // A fork's origin, such as "version 8 of run a".
};

}  // namespace diloco

#endif  // COORDINATOR_STORE_VERSION_HISTORY_H_
