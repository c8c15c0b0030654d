// Tracks when each worker's view last changed in a way that it must act on.
// Most journal records concern one worker; waking every watcher for them would
// make control traffic grow with the square of the number of workers.
#ifndef COORDINATOR_RUNTIME_VIEW_CHANGES_H_
#define COORDINATOR_RUNTIME_VIEW_CHANGES_H_

#include <cstdint>
#include <map>
#include <string>
#include <variant>

#include "coordinator/core/state.h"

namespace diloco {

class ViewChanges {
 public:
  // Notes whose view a journal record changes. `state` already includes the
  // record.
  void Note(const State& state, const Fact& fact) {
    const std::string* worker =
        std::visit([](const auto& record) { return WorkerOf(record); }, fact);
    // A complete evaluation gives everyone a slice to probe with.
    const bool evaluated =
        std::holds_alternative<EvalReported>(fact) && !state.eval.has_value();
    if (worker == nullptr || evaluated) return NoteForAll(state);
    own_[*worker] = state.revision;
  }

  void NoteForAll(const State& state) {
    all_ = state.revision;
    own_.clear();
  }

  // Returns whether a worker that has seen revision `known` needs a new view.
  bool IsStale(const State& state, const std::string& worker,
               uint64_t known) const {
    const auto own = own_.find(worker);
    return known > state.revision ||
           known < (own == own_.end() ? all_ : own->second);
  }

 private:
  // Returns the record's worker, or null if the record may concern anyone.
  template <typename Record>
  static const std::string* WorkerOf(const Record& record) {
    if constexpr (requires { record.worker; }) return &record.worker;
    return nullptr;
  }
  static const std::string* WorkerOf(const LeaseAdded& record) {
    return &record.lease.worker;
  }
  static const std::string* WorkerOf(const EvalReassigned&) { return nullptr; }

  uint64_t all_ = 0;
  std::map<std::string, uint64_t> own_;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_VIEW_CHANGES_H_
