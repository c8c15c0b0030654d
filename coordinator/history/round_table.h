// Turns the stream of events into one row per published version (or void
// round): losses, throughput, traffic and where the workers' time went. Used
// by `watch --rounds` and `simulate`; pure.
#ifndef COORDINATOR_HISTORY_ROUND_TABLE_H_
#define COORDINATOR_HISTORY_ROUND_TABLE_H_

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "coordinator/history/round_joiner.h"
#include "coordinator/history/round_row.h"

namespace diloco {

// One thread at a time.
class RoundTable {
 public:
  struct WorkerTotals {
    double train = 0;
    double transfer = 0;
    double wait = 0;
    bool rejoined = false;  // Its totals may have begun again.
  };
  struct Eval {
    uint64_t version = 0;
    double loss = 0;
    double bits_per_byte = 0;

    void AddTo(RoundRow& row) const;  // Does nothing for another version.
  };
  // What the table needs of a status.
  struct Totals {
    uint64_t train_tokens = 0;
    uint64_t bytes_up = 0;
    uint64_t bytes_down = 0;
    uint64_t version = 0;
    std::map<std::string, WorkerTotals> workers = {};
    Eval eval = {};
  };

  // `parts` is as for RoundJoiner.
  explicit RoundTable(uint32_t fragments = 1, uint32_t parts = 1)
      : joiner_(parts), fragments_(fragments) {}

  // What was counted before the first event that is going to be fed.
  void BeginAt(const Totals& totals);
  // Takes the next event; returns the rows that are complete with it. A row
  // waits for its evaluation until the next version of its fragment is there.
  // A round has no row if its close was not fed.
  std::vector<RoundRow> Feed(const Fact& fact, std::optional<absl::Time> time,
                             const std::optional<Totals>& totals);
  // The rows that still wait, when no more events come.
  std::vector<RoundRow> Flush();
  // Whether a row still waits for its evaluation.
  bool waiting() const { return !waiting_.empty(); }

 private:
  struct Track {
    RoundRow closed;  // Its version is not published yet.
    // The time of the version before, or of the round's opening.
    std::optional<absl::Time> since;
    bool counted = false;    // The totals are known from the round's opening.
    bool restarted = false;  // The coordinator has started since then.
  };
  void Learn(const Fact& whole, std::optional<absl::Time> time,
             const std::optional<Totals>& totals,
             std::vector<RoundRow>& complete);
  void Publish(const VersionPublished& fact, std::optional<absl::Time> time,
               const std::optional<Totals>& totals);
  void Measure(const Totals& totals, RoundRow& row);
  void TakeWhile(uint64_t older_than, std::vector<RoundRow>& rows);

  RoundJoiner joiner_;
  uint32_t fragments_;
  uint64_t version_ = 0;
  std::deque<RoundRow> waiting_;
  std::map<uint32_t, Track> tracks_;  // By fragment.
  bool unreported_ = false;  // The latest round has traffic, but no row.
  bool counting_ = false;    // The totals below are those of the latest row.
  uint64_t last_up_ = 0;
  uint64_t last_down_ = 0;
  // A worker that is not in here had worked before.
  std::map<std::string, WorkerTotals> totals_;
};

}  // namespace diloco

#endif  // COORDINATOR_HISTORY_ROUND_TABLE_H_
