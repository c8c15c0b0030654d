// Tries every order of the events in three rounds of two parts. The product
// decides, and makes every transition. The test plays the coordinator and the
// trainer, and follows each step, as one bit, from the weights into the global
// model.
#include <algorithm>
#include <array>
#include <bit>
#include <deque>
#include <memory>
#include <set>
#include <unordered_set>

#include "absl/strings/str_cat.h"
#include "tests/support/catch.h"
#include "worker/core/round_machine.h"
#include "worker/core/round_phase.h"

namespace diloco {
namespace {

using Kind = Action::Kind;

enum class Upload { kNone, kWriting, kAccepted, kRefused, kLate };

// With turns, the second part is taken a step after the first. The first is
// merged a step before the second, or on arrival.
enum class Turns { kNone, kFixed, kEager };

struct PartSteps {
  uint32_t local = 0;  // Steps in the weights, beyond the global model.
  uint32_t taken = 0;
  uint32_t counted = 0;
  uint32_t discarded = 0;
  uint64_t spooled_round = 0;
  uint64_t accepted_round = 0;
  uint64_t withdrawn_round = 0;
  bool keeps_weights = false;
  bool told_late = false;
  Upload upload = Upload::kNone;
};

struct PastEvent {
  std::string Trace() const {
    return (before ? before->Trace() : "") + "\n" + name;
  }
  std::shared_ptr<const PastEvent> before;
  std::string name;
};

struct SyncWorld {
  void Expect(bool holds, const char* what) const {
    if (!holds) FAIL("expected " << what << " after" << last->Trace());
  }
  const HeldFragment& Held(uint32_t i) const {
    return machine.state().fragments[i];
  }

  void OpenRound() {
    closed = released = false;
    if (++round > rounds) {
      view.phase = RunPhase::kFinished;
      return;
    }
    for (const uint32_t i : {0, 1}) {
      ViewInput::Fragment& seen = view.fragments[i];
      LeaseView& lease = seen.lease.emplace();
      lease.fragment = i;
      lease.round = round;
      lease.base_version = seen.version;
      lease.steps = lease.round_steps = lease_steps;
      lease.due_step = lease_steps * round;
      lease.overlap = overlap;
      lease.last = round == rounds;
      lease.take_after = turns == Turns::kNone ? 0 : i;
      lease.merge_lead = turns == Turns::kFixed ? 1 - i : 0;
      lease.eager = turns == Turns::kEager;
    }
  }

  // The first part counts from now on, whatever becomes of the second.
  void Release() {
    released = true;
    view.fragments[0].lease.reset();
  }

  // Without a release, the parts that have arrived count only if all have, and
  // none was refused.
  void CloseRound() {
    closed = true;
    const bool whole = std::ranges::all_of(
        parts,
        [this](const PartSteps& part) { return part.accepted_round == round; });
    incomplete |= released && !whole;
    for (PartSteps& part : parts) {
      if (whole || released || part.accepted_round != round) continue;
      part.counted &= ~part.taken;
      part.accepted_round = 0;
      if (refused_round != round) part.withdrawn_round = round;
    }
    for (ViewInput::Fragment& seen : view.fragments) seen.lease.reset();
  }

  Upload AnswerAbout(uint32_t i) const {
    const PartSteps& part = parts[i];
    if (part.spooled_round == refused_round) return Upload::kRefused;
    return part.spooled_round == part.accepted_round ? Upload::kAccepted
                                                     : Upload::kLate;
  }

  void Arrive(uint32_t i) {
    PartSteps& part = parts[i];
    std::optional<LeaseView>& lease = view.fragments[i].lease;
    if (lease && lease->round == part.spooled_round) {
      Expect((part.counted & part.taken) == 0, "that no step counts twice");
      part.counted |= part.taken;
      part.accepted_round = round;
      lease->delivered = true;
    }
    part.upload = AnswerAbout(i);
  }

  void Refuse(uint32_t i) {
    may_miss = false;
    refused_round = round;
    CloseRound();
    Arrive(i);
  }

  void TakeReceipt(uint32_t i, Upload answer) {
    parts[i].upload = Upload::kNone;
    parts[i].told_late = answer == Upload::kLate;
    machine.SetJob(i, FragmentJob::kNone);
    if (answer == Upload::kAccepted) machine.Accepted(i, {});
    if (answer == Upload::kRefused) machine.Refused(i);
    if (answer == Upload::kLate) machine.Late(i);
  }

  // A view may overturn a receipt.
  void FollowVerdicts() {
    for (const uint32_t i : {0, 1}) {
      const uint64_t own = Held(i).window.round;
      if (Held(i).state == SyncState::kDue && own == refused_round) {
        parts[i].spooled_round = own;  // It shares the update's fate.
        machine.Refused(i);
      }
      if (!Held(i).delivered()) continue;
      if (own == parts[i].withdrawn_round) machine.Withdrawn(i, {});
      if (own == refused_round) machine.Refused(i);
    }
  }

  void FailWrite(uint32_t i) {
    may_fail = false;
    parts[i].upload = Upload::kNone;
    parts[i].spooled_round = 0;
    machine.SetJob(i, FragmentJob::kNone);
    machine.WriteFailed(i);
  }

  // The checkpoint has the windows and the updates, but no transfer.
  void Restart() {
    view.leaving = Leaving::kNo;
    std::vector<RoundMachine::SavedUpdate> updates;
    for (PartSteps& part : parts) {
      part.upload = Upload::kNone;
      part.keeps_weights &= !rules.slip;
      updates.push_back({part.spooled_round, part.keeps_weights});
    }
    machine.Restored(machine.state(), updates);
  }

  void Submit(uint32_t i) {
    PartSteps& part = parts[i];
    const bool keep = machine.Taken(view.fragments[i].lease.value(), rules);
    if (std::exchange(part.spooled_round, round) != round) {
      part.taken = part.local;
      // The steps until the part's turn count in the next update.
      for (uint32_t n = 0; n < Held(i).ahead.steps; ++n)
        part.taken &= ~std::bit_floor(part.taken);
      part.keeps_weights = keep;
    }
    Expect(std::cmp_equal(std::popcount(part.taken), Held(i).window.steps),
           "that an update claims the steps that it has");
    machine.SetJob(i, FragmentJob::kUpload);
    part.upload = Upload::kWriting;
  }

  // Removes steps from the weights. The product must know how many are lost.
  void Remove(PartSteps& part, uint32_t removed, double discarded) const {
    const uint32_t lost = part.local & removed & ~part.counted;
    Expect(std::popcount(lost) == discarded, "that lost steps are reported");
    Expect(lost == 0 || rules.slip || part.spooled_round == refused_round,
           "that only a refusal loses steps");
    part.discarded |= lost;
    part.local &= ~removed;
    part.taken = part.spooled_round = 0;
    part.keeps_weights = part.told_late = false;
  }

  void Merge(const Action& action) {
    const uint32_t i = action.fragment;
    PartSteps& part = parts[i];
    if (Held(i).state == SyncState::kTaken) TakeReceipt(i, AnswerAbout(i));
    CatchUpPlan plan =
        PlanCatchUp(Held(i), action.version, action.carry, rules);
    const Window window = Held(i).window;
    if (turns == Turns::kFixed && may_drain && may_fail && may_miss) {
      Expect(window.last ||
                 Held(i).ahead.steps + window.merge_lead == window.overlap,
             "that timing does not move a merge");
    }
    const MergeEffect effect = machine.Merged(i, action.version, plan, rules);
    uint32_t removed = effect.mode == MergeEffect::Mode::kMix ? ~0U : 0;
    if (effect.mode == MergeEffect::Mode::kMixTaken) {
      Expect(part.keeps_weights, "that the trainer has the take's weights");
      removed = part.taken;
    }
    Remove(part, removed, effect.discarded_steps);
  }

  void Step() {
    if (!rules.slip) {
      const RoundPhase phase = PhaseOf(machine.state(), view);
      Expect(
          phase == RoundPhase::kTraining || phase == RoundPhase::kOverlapping,
          "no step while submitting or merging");
      Expect(steps < rounds * (lease_steps + overlap), "only leased steps");
      Expect(!parts[0].told_late && !parts[1].told_late,
             "no step between a late update and its merge");
    }
    Expect(steps < 16, "a bound on the steps");
    for (PartSteps& part : parts) part.local |= 1U << steps;
    ++steps;
    machine.Stepped({.tokens = 1, .lr = 1, .loss = 1});
  }

  // Steps that are still in the weights are lost after a refusal, and when the
  // run ends under slip.
  void ExpectAllCounted() const {
    for (const PartSteps& part : parts) {
      const bool doomed =
          rules.slip || refused_round == rounds ||
          (refused_round != 0 && part.spooled_round == refused_round);
      const uint32_t lost = part.discarded | (doomed ? part.local : 0);
      Expect((part.counted & part.discarded) == 0, "that no lost step counts");
      Expect((part.counted | lost) == (1U << steps) - 1,
             "that every step has counted");
    }
  }

  void Perform(const Action& action) {
    const uint32_t i = action.fragment;
    if (action.kind == Kind::kBegin) {
      const uint32_t discarded =
          machine.Begun(view.fragments[i].lease.value(), action.carry, rules);
      Remove(parts[i], discarded > 0 ? ~0U : 0, discarded);
    } else if (action.kind == Kind::kStep) {
      Step();
    } else if (action.kind == Kind::kDefer) {
      machine.Deferred(view.fragments[i].lease.value());
    } else if (action.kind == Kind::kSubmit) {
      Submit(i);
    } else if (action.kind == Kind::kCatchUp) {
      Merge(action);
    } else {
      Expect(action.kind == Kind::kLeave, "no other action");
      // A failed write, a refusal or a missed second part can leave steps in
      // only one part, which is no update. The worker then warns, and its
      // checkpoint keeps them.
      if ((may_fail && refused_round == 0 && !incomplete) ||
          UnsubmittedSteps(machine.state(), rules) == 0)
        ExpectAllCounted();
      Restart();
    }
  }

  std::u16string Key() const {
    std::u16string key;
    key.reserve(64);
    const auto add = [&key](auto... numbers) {
      (key.push_back(static_cast<char16_t>(numbers)), ...);
    };
    add(round, refused_round, closed, steps, view.leaving, may_drain, may_fail,
        may_miss, released, incomplete);
    for (const uint32_t i : {0, 1}) {
      const HeldFragment& held = Held(i);
      const Window& window = held.window;
      const PartSteps& part = parts[i];
      add(view.fragments[i].lease.value_or(LeaseView{}).window_steps,
          held.version.value(), held.state, held.ahead.steps,
          held.overwritable.value_or(99), window.round, window.base_version,
          window.steps, window.steps_done, window.overlap, window.merge_lead,
          view.fragments[i].version, part.local, part.taken, part.counted,
          part.spooled_round, part.accepted_round, part.withdrawn_round,
          part.keeps_weights, part.told_late, part.upload);
    }
    return key;
  }

  RoundMachine machine;
  SyncRules rules = {.whole_rounds = true};
  ViewInput view;
  std::array<PartSteps, 2> parts;
  Turns turns = Turns::kNone;
  uint32_t overlap = 0;
  uint32_t lease_steps = 3;
  uint64_t rounds = 3;
  uint64_t round = 0;
  uint64_t refused_round = 0;
  uint32_t steps = 0;
  bool closed = false;
  bool released = false;
  bool incomplete = false;  // A round has counted only its first part.
  // Each of these faults happens at most once, and a restart at any time.
  bool may_drain = true;
  bool may_fail = true;
  bool may_miss = true;  // A last call or a refusal may come instead.
  std::shared_ptr<const PastEvent> last;
};

std::vector<SyncWorld> Successors(const SyncWorld& world,
                                  const Action& action) {
  std::vector<SyncWorld> next;
  next.reserve(16);
  const auto after = [&](const auto&... event) -> SyncWorld& {
    next.emplace_back(world).last =
        std::make_shared<PastEvent>(world.last, absl::StrCat(event...));
    return next.back();
  };
  if (action.kind != Kind::kWait) {
    after("action ", static_cast<int>(action.kind), " on part ",
          action.fragment)
        .Perform(action);
  }
  int arrived = 0, published = 0;
  for (const uint32_t i : {0, 1}) {
    const PartSteps& part = world.parts[i];
    arrived += part.accepted_round == world.round;
    if (part.upload == Upload::kWriting) after("arrival ", i).Arrive(i);
    if (part.upload > Upload::kWriting)
      after("receipt ", i).TakeReceipt(i, part.upload);
    if (part.upload == Upload::kWriting && world.may_miss && !world.closed &&
        !world.released)
      after("refusal ", i).Refuse(i);
    if (part.upload == Upload::kWriting && world.may_fail)
      after("failed write ", i).FailWrite(i);
    if (world.view.fragments[i].version == world.round) {
      ++published;
    } else if (world.closed || (world.released && i == 0)) {
      ++after("result ", i).view.fragments[i].version;
    }
  }
  if (world.turns != Turns::kNone && !world.closed && !world.released &&
      world.parts[0].accepted_round == world.round)
    after("release").Release();
  if (!world.closed && arrived == 2) after("round closes").CloseRound();
  if (published == 2) after("round opens").OpenRound();
  world.Expect(!next.empty(), "no deadlock");

  after("restart").Restart();
  if (world.may_miss && !world.closed && arrived < 2 &&
      world.round < world.rounds) {
    after("round is missed").CloseRound();
    next.back().may_miss = false;
  }
  if (world.may_miss && !world.closed && arrived == 0 &&
      world.round < world.rounds) {
    SyncWorld& called = after("last call");
    called.may_miss = false;
    for (auto& seen : called.view.fragments) {
      LeaseView& lease = seen.lease.value();
      lease.window_steps = kLastCallSteps;
      lease.take_after = lease.merge_lead = 0;
    }
  }
  for (const Leaving how : {Leaving::kAfterWindow, Leaving::kWithSteps}) {
    if (!world.may_drain) break;
    after("drain ", static_cast<int>(how)).view.leaving = how;
    next.back().may_drain = false;
  }
  for (SyncWorld& one : next) one.FollowVerdicts();
  return next;
}

TEST_CASE("each step counts once in every order of a sync's events") {
  SyncWorld start;
  SECTION("exact") { start.overlap = GENERATE(0, 2, 3); }
  SECTION("in turn") {
    start.turns = GENERATE(Turns::kFixed, Turns::kEager);
    start.overlap = 2;
    start.rounds = 2;
  }
  SECTION("slip") {
    // The parts merge at any step, which multiplies the orders.
    start.rounds = 2;
    start.may_fail = false;
    start.rules.slip = true;
    start.rules.overlap = start.lease_steps = 1;
  }
  CAPTURE(start.overlap, start.turns);
  start.view.phase = RunPhase::kRunning;
  start.view.fragments.resize(2);
  LocalState local;
  local.fragments.resize(2);
  for (HeldFragment& held : local.fragments) held.version = 0;
  start.machine = RoundMachine(local);
  start.OpenRound();

  // A breadth-first search reports the shortest order that fails.
  std::unordered_set<std::u16string> seen;
  std::set<RoundPhase> phases;
  std::set<SyncState> states;
  bool withdrawn = false;
  bool ended_after_all_faults = false;
  for (std::deque worlds = {start}; !worlds.empty(); worlds.pop_front()) {
    const SyncWorld& world = worlds.front();
    phases.insert(PhaseOf(world.machine.state(), world.view));
    states.insert({world.Held(0).state, world.Held(1).state});
    withdrawn |= world.parts[0].withdrawn_round != 0;
    const Action action =
        NextAction(world.machine.state(), world.view, world.rules);
    if (action.kind == Kind::kFinish) {
      world.ExpectAllCounted();
      ended_after_all_faults |=
          !world.may_drain && !world.may_fail && !world.may_miss;
      continue;
    }
    for (SyncWorld& next : Successors(world, action)) {
      if (seen.insert(next.Key()).second) worlds.push_back(std::move(next));
    }
  }
  CAPTURE(seen.size());
  CHECK(ended_after_all_faults);
  CHECK(withdrawn);
  CHECK(states.size() == (start.turns == Turns::kNone ? 5 : 6));
  CHECK(phases.size() == (start.overlap > 0 ? 4 : 3));
}

}  // namespace
}  // namespace diloco
