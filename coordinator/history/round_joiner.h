// Turns journal records into whole rounds, for every report, metric and table.
//
// A fast transfer journals each part of a round (core/parts.h) by itself. Only
// recovery, storage, the ledger and `watch --json` need those records.
#ifndef COORDINATOR_HISTORY_ROUND_JOINER_H_
#define COORDINATOR_HISTORY_ROUND_JOINER_H_

#include <cstdint>
#include <deque>
#include <functional>
#include <utility>
#include <vector>

#include "common/tensor/layout.h"
#include "coordinator/core/policy.h"
#include "coordinator/core/state.h"
#include "coordinator/history/round_record.h"

namespace diloco {

// RoundJoiner is not thread-safe.
class RoundJoiner {
 public:
  // A reader that begins with the journal's first record needs no argument.
  explicit RoundJoiner(uint32_t parts = 1) : parts_(parts) {}
  explicit RoundJoiner(const State& state);

  // Takes the next record, and returns those that a plain run would have
  // written by now. A round has one opening, one update for each worker, one
  // close and one version, all of fragment 0 and with the model's version
  // numbers. Each is left out if the reader began after some of its parts.
  // Records of runs without parts are returned unchanged.
  std::vector<Fact> Add(const Fact& fact);

  // Callbacks for a reader of a whole journal, who knows what rollbacks will
  // undo.
  struct Reader {
    // Called once for each round, in the order of opening. Versions and digests
    // are those of the newest part.
    std::function<void(const RoundRecord&)> visit;
    std::function<bool(const VersionPublished&)> is_undone;
    bool each_part = false;  // Every part counts as a round.
  };
  explicit RoundJoiner(Reader reader) : reader_(std::move(reader)) {}
  // Takes all records of the next part at once.
  void AddRecorded(const RoundRecord& part);
  // Gives the reader the remaining rounds, which may be under way.
  void Finish();

  uint32_t parts() const { return parts_; }

 private:
  struct Round {
    std::vector<RoundRecord> parts;
    uint64_t number = 0;
    bool close_reported = false;
    bool version_reported = false;
  };

  std::pair<Round&, RoundRecord&> FindOrAdd(uint32_t fragment, uint64_t number);
  template <typename PartFact>
  void AddToPart(const Fact& fact, PartFact whole, std::vector<Fact>& out);
  void ReportEnd(Round& round, std::vector<Fact>& out) const;
  RoundRecord Join(const Round& round) const;
  void DropOldest();

  Reader reader_;
  uint32_t parts_ = 1;
  bool from_start_ = false;
  uint64_t version_ = 0;
  // The changes of settings since the newest opening.
  std::vector<SettingsChanged> settings_;
  std::deque<Round> rounds_;
};

// Returns whether the joined records still name several fragments.
bool ReportsFragments(const State& state);
// Returns the layout that the joined records refer to.
Layout ReportedLayout(const Policy& policy, Layout layout);

}  // namespace diloco

#endif  // COORDINATOR_HISTORY_ROUND_JOINER_H_
