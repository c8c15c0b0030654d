// A worker with two fragments, for the tests of its decisions.
#ifndef TESTS_UNIT_WORKER_CORE_TWO_FRAGMENTS_H_
#define TESTS_UNIT_WORKER_CORE_TWO_FRAGMENTS_H_

#include "worker/core/session_machine.h"

namespace diloco {

// Two fragments that hold version 3 and train under leases of 4 steps; the
// second one is due two steps earlier.
struct TwoFragments {
  TwoFragments() {
    local.fragments.resize(2);
    view.phase = RunPhase::kRunning;
    view.fragments.resize(2);
    for (int i = 0; i < 2; ++i) {
      local.fragments[i].version = 3;
      view.fragments[i].version = 3;
      view.fragments[i].lease = LeaseView{4, 3, i == 0 ? 4u : 2u};
    }
  }
  Action Next() const { return NextAction(local, view, rules); }
  // Performs what is asked for until it is something else than a begin or a
  // step, and at most `steps` of these.
  Action Train(int steps) {
    for (Action next = Next();; next = Next()) {
      if (next.kind == Action::Kind::kBegin) {
        BeginWindow(local.fragments[next.fragment],
                    *view.fragments[next.fragment].lease, next.carry);
      } else if (next.kind == Action::Kind::kStep && steps > 0) {
        CountStep(local, 10, 0.5, 1.0);
        --steps;
      } else {
        return next;
      }
    }
  }
  void Deliver(uint32_t fragment) {
    local.fragments[fragment].window.delivered = true;
    view.fragments[fragment].lease->delivered = true;
  }
  // The fragment's round closes with this worker; the next lease is there.
  void Publish(uint32_t fragment, uint32_t steps) {
    ViewInput::Fragment& seen = view.fragments[fragment];
    ++seen.version;
    seen.lease = LeaseView{seen.lease->round + 1, seen.version, steps};
  }

  LocalState local;
  ViewInput view;
  SyncRules rules;
};

}  // namespace diloco

#endif  // TESTS_UNIT_WORKER_CORE_TWO_FRAGMENTS_H_
