// Tries every order of the events in three rounds of two parts. The product
// decides and counts. The test plays the coordinator and the trainer, and
// follows each step, as one bit, from the weights into the global model.
#include <algorithm>
#include <array>
#include <bit>
#include <deque>
#include <set>
#include <unordered_set>

#include "absl/strings/str_cat.h"
#include "tests/support/catch.h"
#include "worker/core/round_phase.h"

namespace diloco {
namespace {

using Kind = Action::Kind;
constexpr uint64_t kRoundsTried = 3;

enum class Upload { kNone, kWriting, kAnswered };

struct PartSteps {
  uint32_t local = 0;  // In the weights, beyond the global model.
  uint32_t taken = 0;
  uint32_t counted = 0;
  uint64_t accepted_round = 0;
  Upload upload = Upload::kNone;
};

struct SyncWorld {
  void Expect(bool holds, const char* what) const {
    if (!holds) FAIL("expected " << what << " after" << trace);
  }

  void OpenRound() {
    closed = false;
    if (++round > kRoundsTried) {
      view.phase = RunPhase::kFinished;
      return;
    }
    for (ViewInput::Fragment& seen : view.fragments) {
      LeaseView& lease = seen.lease.emplace();
      lease.round = round;
      lease.base_version = seen.version;
      lease.steps = lease.round_steps = 3;
      lease.due_step = 3 * round;
      lease.overlap = overlap;
      lease.last = round == kRoundsTried;
    }
  }

  void CloseRound() {
    closed = true;
    for (ViewInput::Fragment& seen : view.fragments) seen.lease.reset();
  }

  void Arrive(uint32_t i) {
    PartSteps& part = parts[i];
    part.upload = Upload::kAnswered;
    std::optional<LeaseView>& lease = view.fragments[i].lease;
    if (!lease || lease->round != local.fragments[i].taken_round) return;
    Expect((part.counted & part.taken) == 0, "that no step counts twice");
    part.counted |= part.taken;
    part.accepted_round = round;
    lease->delivered = true;
  }

  void TakeReceipt(uint32_t i) {
    HeldFragment& held = local.fragments[i];
    parts[i].upload = Upload::kNone;
    held.busy = false;
    held.window.delivered = parts[i].accepted_round == held.window.round;
    if (!held.window.delivered) held.window.overlap = 0;
  }

  void FailWrite(uint32_t i) {
    may_fail = local.fragments[i].busy = false;
    parts[i].upload = Upload::kNone;
    ForgetTake(local.fragments[i]);
  }

  // The checkpoint has the windows and the updates, but no transfer.
  void Restart() {
    view.leaving = Leaving::kNo;
    for (HeldFragment& held : local.fragments) held.busy = false;
    for (PartSteps& part : parts) part.upload = Upload::kNone;
  }

  void Submit(uint32_t i) {
    HeldFragment& held = local.fragments[i];
    EndWindow(held, view.fragments[i].lease.value());
    if (!IsTaken(held)) {
      parts[i].taken = parts[i].local;
      held.taken_round = held.window.round;
      held.overwritable.reset();
      if (held.window.overlap > 0) held.overwritable = 0;
    }
    Expect(std::cmp_equal(std::popcount(parts[i].taken), held.window.steps),
           "that an update claims the steps that it has");
    held.busy = true;
    parts[i].upload = Upload::kWriting;
  }

  void Merge(const Action& action) {
    HeldFragment& held = local.fragments[action.fragment];
    PartSteps& part = parts[action.fragment];
    if (IsTaken(held)) TakeReceipt(action.fragment);
    const bool carry = action.carry && !held.window.delivered;
    if (!carry) part.local &= KeepsStepsAhead(held) ? ~part.taken : 0;
    part.taken = held.taken_round = 0;
    FinishCatchUp(held, action.version, carry);
  }

  void Step() {
    const RoundPhase phase = PhaseOf(local, view);
    Expect(phase == RoundPhase::kTraining || phase == RoundPhase::kOverlapping,
           "no step while submitting or merging");
    Expect(steps < kRoundsTried * (3 + overlap), "only leased steps");
    for (PartSteps& part : parts) part.local |= 1U << steps;
    ++steps;
    CountStep(local, /*tokens=*/1, /*lr=*/1, /*loss=*/1);
  }

  void ExpectAllCounted() const {
    for (const PartSteps& part : parts)
      Expect(part.counted == (1U << steps) - 1, "that every step has counted");
  }

  void Perform(const Action& action) {
    const uint32_t i = action.fragment;
    if (action.kind == Kind::kBegin) {
      if (!action.carry) parts[i].local = 0;
      BeginWindow(local.fragments[i], view.fragments[i].lease.value(),
                  action.carry);
    } else if (action.kind == Kind::kStep) {
      Step();
    } else if (action.kind == Kind::kSubmit) {
      Submit(i);
    } else if (action.kind == Kind::kCatchUp) {
      Merge(action);
    } else {
      Expect(action.kind == Kind::kLeave, "no other action");
      // A failed write can leave steps in only one part, which is no update.
      // The worker then warns, and its checkpoint keeps them.
      if (may_fail || UnsubmittedSteps(local, {.whole_rounds = true}) == 0)
        ExpectAllCounted();
      Restart();
    }
  }

  std::string Key() const {
    std::string key;
    const auto add = [&key](auto... numbers) {
      (absl::StrAppend(&key, static_cast<uint64_t>(numbers), " "), ...);
    };
    add(round, closed, steps, view.leaving, may_drain, may_fail, may_miss);
    for (const uint32_t i : {0, 1}) {
      const HeldFragment& held = local.fragments[i];
      const Window& window = held.window;
      const PartSteps& part = parts[i];
      add(view.fragments[i].lease.value_or(LeaseView{}).window_steps,
          held.version.value(), held.taken_round, held.ahead.steps,
          held.overwritable.has_value(), window.round, window.base_version,
          window.steps, window.steps_done, window.delivered, window.overlap,
          view.fragments[i].version, part.local, part.taken, part.counted,
          part.accepted_round, part.upload);
    }
    return key;
  }

  LocalState local;
  ViewInput view;
  std::array<PartSteps, 2> parts;
  uint32_t overlap = 0;
  uint64_t round = 0;
  uint32_t steps = 0;
  bool closed = false;
  // Each of these faults happens at most once, and a restart at any time.
  bool may_drain = true;
  bool may_fail = true;
  bool may_miss = true;  // A last call may come instead.
  std::string trace;
};

std::vector<SyncWorld> Successors(const SyncWorld& world,
                                  const Action& action) {
  std::vector<SyncWorld> next;
  const auto after = [&](const auto&... event) -> SyncWorld& {
    absl::StrAppend(&next.emplace_back(world).trace, "\n", event...);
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
    if (part.upload == Upload::kAnswered) after("receipt ", i).TakeReceipt(i);
    if (part.upload == Upload::kWriting && world.may_fail)
      after("failed write ", i).FailWrite(i);
    if (world.view.fragments[i].version == world.round) {
      ++published;
    } else if (world.closed) {
      ++after("result ", i).view.fragments[i].version;
    }
  }
  if (!world.closed && arrived == 2) after("round closes").CloseRound();
  if (published == 2) after("round opens").OpenRound();
  world.Expect(!next.empty(), "no deadlock");

  after("restart").Restart();
  if (world.may_miss && !world.closed && arrived == 0 &&
      world.round < kRoundsTried) {
    after("round is missed").CloseRound();
    next.back().may_miss = false;
    SyncWorld& called = after("last call");
    called.may_miss = false;
    for (auto& seen : called.view.fragments)
      seen.lease.value().window_steps = 1;
  }
  for (const Leaving how : {Leaving::kAfterWindow, Leaving::kWithSteps}) {
    if (!world.may_drain) break;
    after("drain ", static_cast<int>(how)).view.leaving = how;
    next.back().may_drain = false;
  }
  return next;
}

TEST_CASE("each step counts once in every order of a sync's events") {
  SyncWorld start;
  start.overlap = GENERATE(0, 2, 3);
  CAPTURE(start.overlap);
  start.view.phase = RunPhase::kRunning;
  start.view.fragments.resize(2);
  start.local.fragments.resize(2);
  for (HeldFragment& held : start.local.fragments) held.version = 0;
  start.OpenRound();

  // A breadth-first search reports the shortest order that fails.
  std::unordered_set<std::string> seen;
  std::set<RoundPhase> phases;
  bool ended_after_all_faults = false;
  for (std::deque worlds = {start}; !worlds.empty(); worlds.pop_front()) {
    const SyncWorld& world = worlds.front();
    phases.insert(PhaseOf(world.local, world.view));
    const Action action =
        NextAction(world.local, world.view, {.whole_rounds = true});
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
  CHECK(phases.size() == (start.overlap > 0 ? 4 : 3));
}

}  // namespace
}  // namespace diloco
