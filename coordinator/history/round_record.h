// Collects the journal records of one round.
#ifndef COORDINATOR_HISTORY_ROUND_RECORD_H_
#define COORDINATOR_HISTORY_ROUND_RECORD_H_

#include "coordinator/core/facts.h"

namespace diloco {

template <typename Kind>
concept OfOneRound = requires(Kind fact) {
  fact.fragment + fact.round;
};

// What the journal records of one round, from its opening to its version.
struct RoundRecord {
  // The changes of settings since the previous round opened.
  std::vector<SettingsChanged> settings;
  RoundOpened opened;
  std::vector<RoundExtended> extended;
  std::vector<LeaseAdded> late;
  std::map<std::string, UpdateCommitted> updates;  // The key is the worker.
  std::vector<UpdateRefused> refused;
  std::optional<RoundClosed> closed;
  std::optional<VersionPublished> published;  // Never of a void round.
  uint64_t theta_version = 0;  // ThetaVersion (state.h) once it is published.
  // The fragment's total tokens once the version is published.
  uint64_t folded_tokens = 0;
  uint64_t undone_rounds = 0;  // As in FragmentState, at that moment.
  // A later rollback or restore dropped it, or went back before its version.
  bool undone = false;
  // The coordinator was started again while it was open: what its closing says
  // of its duration counts from there.
  bool restarted = false;

  // Takes a record of this round, or one that is not OfOneRound.
  void Add(const Fact& fact);
  bool HasEnded() const {
    return undone || published.has_value() || (closed && closed->IsVoid());
  }
};

}  // namespace diloco

#endif  // COORDINATOR_HISTORY_ROUND_RECORD_H_
