// A worker with two fragments, for the tests of its decisions.
#ifndef TESTS_UNIT_WORKER_CORE_TWO_FRAGMENTS_H_
#define TESTS_UNIT_WORKER_CORE_TWO_FRAGMENTS_H_

#include "worker/core/round_machine.h"

namespace diloco {

// These helpers apply events to a state that a test has made up.
void Apply(LocalState& local, const auto& event) {
  RoundMachine machine(local);
  event(machine);
  local = machine.state();
}
inline void BeginWindow(LocalState& local, const LeaseView& lease, bool carry) {
  Apply(local, [&](RoundMachine& machine) { machine.Begun(lease, carry, {}); });
}
inline void CountStep(LocalState& local) {
  Apply(local, [](RoundMachine& machine) {
    machine.Stepped({.tokens = 10, .lr = 0.5, .loss = 1.0});
  });
}
inline void FinishCatchUp(LocalState& local, uint32_t fragment,
                          uint64_t version, bool carry) {
  CatchUpPlan plan = PlanCatchUp(local.fragments[fragment], version, carry, {});
  Apply(local, [&](RoundMachine& machine) {
    machine.Merged(fragment, version, plan, {});
  });
}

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
      view.fragments[i].lease->fragment = i;
    }
  }
  Action Next() const { return NextAction(local, view, rules); }
  // Performs what is asked for until it is something else than a begin or a
  // step, and at most `steps` of these.
  Action Train(int steps) {
    for (Action next = Next();; next = Next()) {
      if (next.kind == Action::Kind::kBegin) {
        BeginWindow(local, *view.fragments[next.fragment].lease, next.carry);
      } else if (next.kind == Action::Kind::kStep && steps > 0) {
        CountStep(local);
        --steps;
      } else {
        return next;
      }
    }
  }
  void Deliver(uint32_t fragment) {
    local.fragments[fragment].state = SyncState::kAccepted;
    view.fragments[fragment].lease->delivered = true;
  }
  // The fragment's round closes with this worker; the next lease is there.
  void Publish(uint32_t fragment, uint32_t steps) {
    ViewInput::Fragment& seen = view.fragments[fragment];
    ++seen.version;
    seen.lease = LeaseView{seen.lease->round + 1, seen.version, steps};
    seen.lease->fragment = fragment;
  }

  LocalState local;
  ViewInput view;
  SyncRules rules;
};

}  // namespace diloco

#endif  // TESTS_UNIT_WORKER_CORE_TWO_FRAGMENTS_H_
