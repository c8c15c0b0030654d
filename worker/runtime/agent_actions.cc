// Performs the session machine's actions. A normal round reads from top to
// bottom: begin, train, submit, overlap or wait, and merge.
#include <algorithm>
#include <utility>

#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "worker/runtime/agent.h"

namespace diloco {
namespace {

constexpr absl::Duration kIdleWait = absl::Seconds(5);
constexpr absl::Duration kShardWait = absl::Milliseconds(20);

// The session machine begins and submits only what the view has a lease for.
const LeaseView& LeaseOf(const RunView& view, uint32_t fragment) {
  const auto lease = std::ranges::find(view.leases.rbegin(), view.leases.rend(),
                                       fragment, &LeaseView::fragment);
  DILOCO_CHECK(lease != view.leases.rend())
      << "no lease of fragment " << fragment;
  return *lease;
}

// The parts of a whole round's result arrive in any order.
bool EndsSync(const AgentSession& session, uint32_t applied, uint64_t round) {
  if (!session.joined.settings.whole_rounds || round == 0)
    return session.Reports(applied);
  return std::ranges::none_of(
      session.local.fragments,
      [round](const HeldFragment& held) { return held.window.round == round; });
}

// Returns whether the view is of a fork that has just continued its trunk.
bool BeganWithTokens(const RunView& view) {
  return view.folded_tokens > 0 &&
         std::ranges::all_of(view.fragments, [](const FragmentView& of) {
           return of.version == 0;
         });
}

}  // namespace

absl::Status Agent::Perform(const Action& action, const RunView& view) {
  using Kind = Action::Kind;
  const Instant begin = s_.options.clock->Now();
  if (action.kind != Kind::kSubmit && action.kind != Kind::kDefer)
    RETURN_IF_ERROR(outbox_.SendCheckpointed());
  switch (action.kind) {
    case Kind::kBegin:
      return Begin(LeaseOf(view, action.fragment), action.carry);
    case Kind::kStep:  // The steps of an overlap come here too.
      return steps_.TrainStep(view, inbox_.Prefetcher());
    case Kind::kDefer:
      s_.machine.Deferred(LeaseOf(view, action.fragment));
      break;
    case Kind::kSubmit:
      return Submit(LeaseOf(view, action.fragment), begin);
    case Kind::kWait:
      Wait(action.wants_data, view, begin);
      break;
    case Kind::kCatchUp:
      return Merge(action, begin);
    case Kind::kPull:
      return Pull(action, view);
    case Kind::kProbe:
      return Probe(view);
    case Kind::kEvaluate:
      s_.Report("evaluating");
      if (action.slice == kPrivateTextSlice)
        return site_evaluator_.Evaluate(view, steps_.data());
      return evaluator_.EvaluateSlice(view, action.version, action.slice);
    case Kind::kLeave:
    case Kind::kFinish:
      break;
  }
  return absl::OkStatus();
}

absl::Status Agent::Begin(const LeaseView& lease, bool carry) {
  RETURN_IF_ERROR(outbox_.Settle(lease.fragment));
  // The update was in its round after all, so that round's result comes first.
  const HeldFragment& held = s_.local.fragments[lease.fragment];
  if (held.delivered() && lease.base_version > held.version)
    return absl::OkStatus();
  RoundMachine begun = s_.machine;
  if (const uint32_t discarded = begun.Begun(lease, carry, s_.Rules())) {
    RETURN_IF_ERROR(s_.trainer->Rewind(lease.fragment));
    s_.CountDiscarded(discarded);
  }
  s_.machine = begun;
  outbox_.ForgetSpooled(lease.fragment);
  if (lease.fragment == 0) steps_.RestartTiming();
  return outbox_.ReturnResidual(lease.fragment);
}

absl::Status Agent::Submit(const LeaseView& lease, Instant begin) {
  if (lease.fragment == 0) steps_.WarnOfRepeats();
  steps_.EnsureTimed();
  absl::Status status = outbox_.Submit(lease, steps_.position());
  if (status.ok()) s_.Report("waiting");
  CountSyncWork(begin);
  return status;
}

void Agent::Wait(bool wants_data, const RunView& view, Instant begin) {
  s_.Report(inbox_.IsCatchingUp(view) ? "downloading" : "waiting");
  const bool polls = steps_.prepares_text();
  if (wants_data &&
      (std::exchange(asked_in_view_, view.revision) != view.revision || !polls))
    s_.link->BeatNow();
  s_.link->WaitForChange(view.revision, std::min(polls ? kShardWait : kIdleWait,
                                                 idle_.TimeLeft(begin)));
  const absl::Duration waited = s_.options.clock->Now() - begin;
  const double seconds = absl::ToDoubleSeconds(waited);
  if (wants_data) s_.metrics.data_wait_seconds->Increment(seconds);
  if (s_.Pipelined() &&
      std::ranges::any_of(s_.local.fragments, &HeldFragment::busy)) {
    s_.progress.transfer_seconds += seconds;
  } else if (view.phase != RunPhase::kPaused) {  // A pause is not waste.
    s_.progress.wait_seconds += seconds;
  }
  if (std::ranges::any_of(s_.local.fragments, IsTaken)) stalled_ += waited;
}

absl::Status Agent::Merge(const Action& action, Instant begin) {
  RETURN_IF_ERROR(outbox_.Settle(action.fragment));
  // The coordinator needs this worker's pace, however long the download takes.
  if (s_.local.probe_due) RETURN_IF_ERROR(steps_.TimeSteps());
  s_.Report("downloading");
  const uint64_t round = s_.local.fragments[action.fragment].window.round;
  const absl::Status status =
      CatchUp(action.fragment, action.version, action.carry);
  CountSyncWork(begin);
  RETURN_IF_ERROR(status);
  s_.Report("applied");
  if (!EndsSync(s_, action.fragment, round)) return absl::OkStatus();
  const double stalled = absl::ToDoubleSeconds(std::exchange(stalled_, {}));
  if (s_.joined.settings.whole_rounds && round > 0) {
    const double load = s_.progress.Metric(kExpertLoadMetric);
    DILOCO_LOG(INFO) << "synchronised round=" << round
                     << absl::StrFormat(
                            " seconds=%.2f loss=%.4f step_seconds=%.3g",
                            stalled, s_.progress.loss, s_.progress.step_seconds)
                     << (load > 0 ? absl::StrFormat(" expert_load=%.2f", load)
                                  : "")
                     << " worker=" << s_.options.worker;
  }
  s_.metrics.stall_seconds->Observe(stalled);
  return absl::OkStatus();
}

absl::Status Agent::CatchUp(uint32_t fragment, uint64_t version, bool carry) {
  const uint64_t before = s_.local.fragments[fragment].version.value_or(0);
  RETURN_IF_ERROR(inbox_.FetchChanges(fragment));
  const absl::Status applied = inbox_.ApplyChanges(fragment, carry);
  const HeldFragment& held = s_.local.fragments[fragment];
  if (!IsTaken(held)) outbox_.ForgetSpooled(fragment);
  if (absl::IsDataLoss(applied)) {
    // The anchor or the download is damaged, so the loop pulls it again.
    Alarm(fragment, version, std::string(applied.message()));
    return absl::OkStatus();
  }
  RETURN_IF_ERROR(applied);
  s_.machine.CaughtUp(fragment, before,
                      s_.link->view()->fragments[fragment].version,
                      steps_.position());
  if (s_.options.after_apply)
    s_.options.after_apply(held.version.value_or(0), *s_.trainer);
  return absl::OkStatus();
}

absl::Status Agent::Pull(const Action& action, const RunView& view) {
  if (s_.local.fragments[action.fragment].version.has_value())
    Alarm(action.fragment, action.version, action.reason);
  s_.Report("downloading");
  RETURN_IF_ERROR(inbox_.Pull(action.fragment, view));
  // At the start of a run no optimiser is warm, so none needs a ramp.
  if (action.version == 0 && !BeganWithTokens(view)) steps_.set_ramp_left(0);
  return absl::OkStatus();
}

absl::Status Agent::Probe(const RunView& view) {
  if (!s_.local.probe_due && view.probe.has_value())
    return evaluator_.RepeatProbe(*view.probe);
  s_.Report("probing");
  RETURN_IF_ERROR(steps_.TimeSteps());
  return evaluator_.Probe(view);
}

void Agent::Alarm(uint32_t fragment, uint64_t version, const std::string& why) {
  s_.metrics.digest_mismatches->Increment();
  DILOCO_LOG(ERROR)
      << "this copy of the global model is damaged; downloading it again"
      << " worker=" << s_.options.worker << " version=" << version
      << " fragment=" << fragment << " error=\"" << why << "\"";
  s_.Report("repairing");
  ProgressReport alarm = s_.progress;
  if (fragment == 0) {
    alarm.version = version;
    alarm.digest = s_.digests[0];
  } else {
    alarm.others[fragment - 1].version = version;
    alarm.others[fragment - 1].digest = s_.digests[fragment];
  }
  s_.link->SetProgress(alarm);
  s_.link->BeatNow();
  outbox_.EndJobs(fragment);
  inbox_.EndJob(fragment);
  s_.machine.Damaged(fragment);
  outbox_.ForgetSpooled(fragment);
}

}  // namespace diloco
