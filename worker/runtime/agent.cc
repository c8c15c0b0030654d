#include "worker/runtime/agent.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/model/fragments.h"
#include "common/protocol/lineage.h"

namespace diloco {
namespace {

// The parts of a whole round's result arrive in any order.
bool EndsSync(const AgentSession& session, uint32_t applied, uint64_t round) {
  if (!session.joined.settings.whole_rounds || round == 0)
    return session.Reports(applied);
  return std::ranges::none_of(
      session.local.fragments,
      [round](const HeldFragment& held) { return held.window.round == round; });
}

constexpr absl::Duration kIdleWait = absl::Seconds(5);
constexpr absl::Duration kShardWait = absl::Milliseconds(20);
constexpr absl::Duration kRetryWait = absl::Milliseconds(500);
// A call that fails may be a line that broke; a second one tells.
constexpr absl::Duration kSecondCall = absl::Milliseconds(300);
constexpr char kIdleReason[] = "idle_timeout";

// What another try may mend: the coordinator is away, a file was replaced.
bool MayRetry(const absl::Status& status) {
  return absl::IsUnavailable(status) || absl::IsDeadlineExceeded(status) ||
         absl::IsNotFound(status) || absl::IsCancelled(status) ||
         absl::IsAborted(status);
}

// Returns whether the view is of a fork that has just continued its trunk.
bool BeganWithTokens(const RunView& view) {
  return view.folded_tokens > 0 &&
         std::ranges::all_of(view.fragments, [](const FragmentView& of) {
           return of.version == 0;
         });
}

// A lease that the view has, as an action of it is under way.
const LeaseView& LeaseOf(const RunView& view, uint32_t fragment) {
  for (const LeaseView& lease : view.leases) {
    if (lease.fragment == fragment) return lease;
  }
  DILOCO_CHECK(false) << "no lease of fragment " << fragment;
  return view.leases[0];
}

}  // namespace

absl::Status AsConfigured(const absl::Status& status) {
  if (!absl::IsInternal(status) && !absl::IsFailedPrecondition(status)) {
    return status;
  }
  return absl::InvalidArgumentError(status.message());
}

Agent::Agent(AgentOptions options)
    : s_(std::move(options)),
      outbox_(s_,
              {[this](uint32_t fragment) {
                 return checkpoints_.PrepareRecord(fragment);
               },
               [this](uint64_t bytes) { return checkpoints_.Save(bytes); }}) {}

Agent::~Agent() = default;

absl::Status Agent::Run() {
  s_.progress.ranks = s_.options.ranks;
  s_.progress.gpu_trouble = s_.options.gpu_trouble;
  RETURN_IF_ERROR(AsConfigured(membership_.OpenScratch()));
  RETURN_IF_ERROR(AsConfigured(checkpoints_.Open(membership_.lineage())));
  RETURN_IF_ERROR(AsConfigured(steps_.OpenData()));
  absl::Status status = JoinRun(/*fresh=*/!checkpoints_.found_current());
  if (absl::IsCancelled(status) && s_.options.stop_requested()) {
    return absl::OkStatus();
  }
  RETURN_IF_ERROR(status);
  status = PrepareTraining();
  if (status.ok()) status = StartTrainer();
  if (status.ok()) status = Loop();
  // The coordinator does not know the session: once in each lineage, a new one
  // may help.
  bool may_join = true;
  while (absl::IsUnauthenticated(status) && may_join) {
    DILOCO_LOG(WARNING) << "rejoining the run worker=" << s_.options.worker
                        << " cause=\"" << status.message() << "\"";
    const std::string lineage = membership_.lineage();
    status = JoinRun(/*fresh=*/false);
    may_join = status.ok() && s_.joined.fencing.lineage != lineage;
    if (may_join) status = ChangeLineage(lineage);
    if (status.ok()) status = Loop();
    if (absl::IsCancelled(status) && s_.options.stop_requested()) {
      status = absl::OkStatus();
    }
  }
  status = Finish(status);
  if (status.ok() && !leaving_ && s_.options.end_on_global_model &&
      s_.HoldsAll()) {
    for (uint32_t i = 0; i < s_.layout.fragments.size(); ++i) {
      RETURN_IF_ERROR(s_.trainer->Rewind(i));
    }
  }
  return status;
}

absl::Status Agent::JoinRun(bool fresh) {
  if (s_.link != nullptr) {
    // What it knows is of the session before, and not for the next one.
    s_.link->Stop();
    EndJobs();
  }
  const std::string lineage = membership_.lineage();
  RETURN_IF_ERROR(
      membership_.Join(steps_.data(), fresh,
                       std::max(steps_.cursor(), checkpoints_.found_cursor())));
  if (membership_.lineage() != lineage) DropHeld();
  s_.progress.text.reset();  // A fork may number the pieces differently.
  s_.Report("starting");
  s_.link->Start();
  return absl::OkStatus();
}

absl::Status Agent::PrepareTraining() {
  const RunSettings& settings = s_.joined.settings;
  RETURN_IF_ERROR(ValidateModel(settings.model));
  ASSIGN_OR_RETURN(s_.layout, ModelLayout(settings.model, settings.fragments));
  if (s_.layout.ComputeDigest() != settings.layout_digest) {
    return absl::FailedPreconditionError(absl::StrCat(
        "this worker's model layout is ", s_.layout.ComputeDigest().Short(),
        ", but the coordinator's is ", settings.layout_digest.Short(),
        ": run the same build on both sides"));
  }
  RETURN_IF_ERROR(steps_.data().Prepare(settings, s_.joined.data_numbers));
  RETURN_IF_ERROR(steps_.FollowStages());

  HoldNothing();
  return absl::OkStatus();
}

absl::Status Agent::ChangeLineage(const std::string& before) {
  if (AreRelatedRuns(before, s_.joined.fencing.lineage)) {
    // A fork has its own settings and data position. A Python loop reads on.
    if (s_.options.tensors.empty()) steps_.Seek(0);
    RETURN_IF_ERROR(AsConfigured(steps_.OpenData()));
    RETURN_IF_ERROR(PrepareTraining());
  } else {
    RETURN_IF_ERROR(steps_.FollowStages());
  }
  return StartTrainer();
}

absl::Status Agent::StartTrainer() {
  precision_ = s_.joined.settings.train.precision;
  s_.trainer.reset();  // A device may not have room for two.
  ASSIGN_OR_RETURN(s_.trainer,
                   s_.options.make_trainer(s_.joined.settings, s_.layout));
  return checkpoints_.Restore();
}

absl::Status Agent::FollowPrecision() {
  const Precision wanted = s_.joined.settings.train.precision;
  if (wanted == precision_ || leaving_ || !checkpoints_.MaySave() ||
      std::ranges::any_of(s_.local.fragments, &HeldFragment::busy)) {
    return absl::OkStatus();
  }
  RETURN_IF_ERROR(checkpoints_.SaveForRestore());
  HoldNothing();
  RETURN_IF_ERROR(StartTrainer());
  DILOCO_LOG(INFO) << "changed to precision=" << PrecisionName(wanted)
                   << " worker=" << s_.options.worker;
  return absl::OkStatus();
}

void Agent::HoldNothing() {
  EndJobs();
  s_.local = LocalState{};
  s_.local.fragments.resize(s_.layout.fragments.size());
  s_.digests.assign(s_.layout.fragments.size(), std::nullopt);
  outbox_.Reset();
  inbox_.Reset();
}

void Agent::DropHeld() {
  const bool holds = std::any_of(
      s_.local.fragments.begin(), s_.local.fragments.end(),
      [](const HeldFragment& held) { return held.version.has_value(); });
  if (holds || checkpoints_.found_any()) {
    DILOCO_LOG(WARNING) << "the run was rolled back or restored, or is a fork; "
                           "this worker discards its "
                           "state and downloads the global model worker="
                        << s_.options.worker;
  }
  checkpoints_.ForgetFound();
  HoldNothing();
  s_.progress.version = 0;
  s_.progress.digest.reset();
}

ViewInput Agent::ToInput(const RunView& view, Leaving leaving) const {
  ViewInput input;
  input.leaving = leaving;
  input.phase = view.phase;
  input.has_data = steps_.HasData();
  input.fragments.resize(s_.local.fragments.size());
  for (const FragmentView& seen : view.fragments) {
    if (seen.fragment >= input.fragments.size()) continue;
    ViewInput::Fragment& fragment = input.fragments[seen.fragment];
    fragment.version = seen.version;
    fragment.damaged =
        s_.local.fragments[seen.fragment].version == seen.version &&
        s_.digests[seen.fragment] != seen.digest;
  }
  for (const LeaseView& lease : view.leases) {
    if (lease.fragment >= input.fragments.size()) continue;
    input.fragments[lease.fragment].lease = lease;
  }
  for (const EvalView& eval : view.evals) {
    input.evals.push_back({eval.version, eval.slice, eval.versions});
  }
  return input;
}

SyncRules Agent::Rules() const {
  const RunSettings& settings = s_.joined.settings;
  return {settings.late, settings.overlap, settings.merge == MergeMode::kSlip,
          settings.whole_rounds};
}

absl::Status Agent::Loop() {
  using Kind = Action::Kind;
  while (true) {
    RETURN_IF_ERROR(s_.link->fatal());
    std::optional<RunView> view = s_.link->view();
    const std::optional<Leaving> leaving = LookWhetherToLeave(view);
    if (!leaving.has_value()) return absl::OkStatus();
    RETURN_IF_ERROR(checkpoints_.SaveIfDue());
    if (!view.has_value()) {
      s_.link->WaitForChange(0, absl::Milliseconds(200));
      continue;
    }
    RETURN_IF_ERROR(membership_.Follow(*view));
    RETURN_IF_ERROR(steps_.FollowText(*view));
    if (steps_.FollowData(*view)) HoldNothing();
    const Instant begin = s_.options.clock->Now();
    absl::Status status = CollectJobs(*view, *leaving);
    for (uint32_t i = 0; i < s_.local.fragments.size(); ++i) {
      HeldFragment& held = s_.local.fragments[i];
      held.taken_round = outbox_.taken_round(i);
      held.refused |=
          held.window.delivered && held.window.round == view->refused_round;
      held.busy = outbox_.busy(i) || inbox_.busy(i);
      held.only_downloading = held.busy && !outbox_.busy(i);
    }
    CountSyncWork(begin);
    if (status.ok()) RETURN_IF_ERROR(FollowPrecision());
    Action action;
    using Direction = AgentOptions::Direction;
    const Direction direction =
        s_.options.direct(steps_.position(), s_.local, &*view);
    ViewInput input = ToInput(*view, *leaving);
    input.has_data &= direction != Direction::kNoStep;
    input.may_overlap = direction != Direction::kNoStep;
    if (status.ok()) {
      action = NextAction(s_.local, input, Rules());
      if (action.kind == Action::Kind::kWait && input.has_data &&
          direction == Direction::kStep) {
        action = Action{};
        action.kind = Action::Kind::kStep;
      }
    }
    steps_.WantData(std::max<uint32_t>(StepsAhead(s_.local, input, Rules()),
                                       action.wants_data));
    if (!action.reason.empty() && action.reason != last_reason_) {
      last_reason_ = action.reason;
      // Waiting for the others is part of every round.
      if ((action.kind == Kind::kWait && !action.wants_data) ||
          (action.kind == Kind::kCatchUp && s_.joined.settings.whole_rounds &&
           (!s_.Reports(action.fragment) ||
            s_.local.fragments[action.fragment].window.delivered))) {
        DILOCO_LOG(DEBUG) << action.reason << " worker=" << s_.options.worker;
      } else {
        DILOCO_LOG(INFO) << action.reason << " worker=" << s_.options.worker;
      }
    }
    LeaveIfIdle(action, *view);
    if ((action.kind == Kind::kStep || action.kind == Kind::kWait) &&
        !leaving_ && evaluator_.ShouldRepeatProbe(*view)) {
      action.kind = Kind::kProbe;
    }
    const bool finished = action.kind == Kind::kFinish;
    if (s_.options.between_steps && s_.HoldsAll() &&
        (finished || action.kind == Kind::kStep)) {
      RETURN_IF_ERROR(
          s_.options.between_steps(s_, steps_.position(), finished));
    }
    if (action.kind == Kind::kLeave || finished) {
      return absl::OkStatus();
    }
    if (status.ok()) status = Perform(action, *view);
    if (!status.ok()) {
      if (!MayRetry(status)) return status;
      RETURN_IF_ERROR(s_.link->fatal());
      // Cancelled: a transfer that nobody wants any more; the next view says
      // what is wanted instead.
      if (!absl::IsCancelled(status) && last_reason_ != status.message()) {
        last_reason_ = std::string(status.message());
        DILOCO_LOG(WARNING) << "trying again worker=" << s_.options.worker
                            << " error=\"" << status.message() << "\"";
      }
      s_.link->WaitForChange(view->revision, kRetryWait);
    }
  }
}

absl::Status Agent::CollectJobs(const RunView& view, Leaving leaving) {
  for (uint32_t i = 0; i < s_.local.fragments.size(); ++i) {
    RETURN_IF_ERROR(outbox_.CollectHandIn(i));
    RETURN_IF_ERROR(inbox_.CollectJob(i, leaving));
  }
  for (const WithdrawnPart& part : view.withdrawn) outbox_.TakeBack(part);
  const bool needs_result =
      NeedsAnotherLease(s_.local, ToInput(view, leaving), Rules());
  s_.link->SetHeld(UnsubmittedSteps(s_.local, Rules()), needs_result);
  if (leaving == Leaving::kNo || needs_result) inbox_.StartJobs(view);
  return absl::OkStatus();
}

void Agent::CountSyncWork(Instant begin) {
  const absl::Duration worked = s_.options.clock->Now() - begin;
  stalled_ += worked;
  s_.metrics.sync_work_seconds->Increment(absl::ToDoubleSeconds(worked));
}

void Agent::EndJobs() {
  for (uint32_t i = 0; i < s_.local.fragments.size(); ++i) {
    outbox_.EndJobs(i);
    inbox_.EndJob(i);
  }
}

absl::Status Agent::Perform(const Action& action, const RunView& view) {
  using Kind = Action::Kind;
  const Instant begin = s_.options.clock->Now();
  if (action.kind != Kind::kSubmit) RETURN_IF_ERROR(outbox_.SendCheckpointed());
  absl::Status status;
  switch (action.kind) {
    case Kind::kPull:
      if (s_.local.fragments[action.fragment].version.has_value()) {
        Alarm(action.fragment, action.version, action.reason);
      }
      s_.Report("downloading");
      status = inbox_.Pull(action.fragment);
      // At the start of a run nobody is warm.
      if (status.ok() && action.version == 0 && !BeganWithTokens(view))
        steps_.set_ramp_left(0);
      break;
    case Kind::kCatchUp: {
      const HeldFragment& fragment = s_.local.fragments[action.fragment];
      status = outbox_.Settle(action.fragment);
      // However long that takes, rounds are planned with its pace.
      if (status.ok() && s_.local.probe_due) status = steps_.TimeSteps();
      if (!status.ok()) break;
      s_.Report("downloading");
      const uint64_t round = fragment.window.round;
      status = CatchUp(action.fragment, action.version,
                       action.carry && !fragment.window.delivered);
      CountSyncWork(begin);
      if (!status.ok()) break;
      s_.Report("applied");
      if (!EndsSync(s_, action.fragment, round)) break;
      if (s_.joined.settings.whole_rounds) {
        DILOCO_LOG(INFO) << "synchronised round=" << round
                         << absl::StrFormat(" seconds=%.2f",
                                            absl::ToDoubleSeconds(stalled_))
                         << " worker=" << s_.options.worker;
      }
      s_.metrics.stall_seconds->Observe(absl::ToDoubleSeconds(stalled_));
      stalled_ = absl::ZeroDuration();
      break;
    }
    case Kind::kProbe:
      if (!s_.local.probe_due) return evaluator_.RepeatProbe(*view.probe);
      s_.Report("probing");
      status = steps_.TimeSteps();
      if (status.ok()) status = evaluator_.Probe(view);
      break;
    case Kind::kEvaluate:
      s_.Report("evaluating");
      status = evaluator_.EvaluateSlice(view, action.version, action.slice);
      break;
    case Kind::kBegin: {
      const HeldFragment& fragment = s_.local.fragments[action.fragment];
      status = outbox_.Settle(action.fragment);
      if (!status.ok()) break;
      const LeaseView& lease = LeaseOf(view, action.fragment);
      // It was in its round after all, whose result comes first.
      if (fragment.window.delivered && lease.base_version > *fragment.version) {
        break;
      }
      status = Begin(lease, action.carry && !fragment.window.delivered);
      break;
    }
    case Kind::kStep:
      status = steps_.TrainStep(view, inbox_.Prefetcher());
      break;
    case Kind::kSubmit:
      if (action.fragment == 0) steps_.WarnOfRepeats();
      steps_.EnsureTimed();
      EndWindow(s_.local.fragments[action.fragment],
                LeaseOf(view, action.fragment));
      status =
          outbox_.Submit(LeaseOf(view, action.fragment), steps_.position());
      if (status.ok()) s_.Report("waiting");
      CountSyncWork(begin);
      break;
    case Kind::kWait: {
      s_.Report(inbox_.IsCatchingUp(view) ? "downloading" : "waiting");
      const bool polls = steps_.prepares_text();
      if (action.wants_data &&
          (std::exchange(asked_in_view_, view.revision) != view.revision ||
           !polls))
        s_.link->BeatNow();
      s_.link->WaitForChange(
          view.revision,
          std::min(polls ? kShardWait : kIdleWait, idle_.TimeLeft(begin)));
      const absl::Duration waited = s_.options.clock->Now() - begin;
      if (action.wants_data)
        s_.metrics.data_wait_seconds->Increment(absl::ToDoubleSeconds(waited));
      if (s_.Pipelined() &&
          std::ranges::any_of(s_.local.fragments, &HeldFragment::busy)) {
        s_.progress.transfer_seconds += absl::ToDoubleSeconds(waited);
      } else if (view.phase != RunPhase::kPaused) {
        // A pause is nobody's waste.
        s_.progress.wait_seconds += absl::ToDoubleSeconds(waited);
      }
      if (std::any_of(s_.local.fragments.begin(), s_.local.fragments.end(),
                      IsTaken)) {
        stalled_ += waited;
      }
      break;
    }
    case Kind::kLeave:
    case Kind::kFinish:
      break;
  }
  return status;
}

absl::Status Agent::Begin(const LeaseView& lease, bool carry) {
  HeldFragment& fragment = s_.local.fragments[lease.fragment];
  if (!carry && fragment.window.steps > 0) {
    RETURN_IF_ERROR(s_.trainer->Rewind(lease.fragment));
    s_.CountDiscarded(fragment.window.steps + fragment.ahead.steps);
  }
  BeginWindow(fragment, lease, carry);
  // This count bounds how far it runs ahead, which must not grow each round.
  if (Rules().slip) {
    fragment.window.steps_done =
        std::min(fragment.window.steps_done, lease.steps);
  }
  outbox_.ForgetSpooled(lease.fragment);
  if (lease.fragment == 0) steps_.RestartTiming();
  return outbox_.ReturnResidual(lease.fragment);
}

absl::Status Agent::CatchUp(uint32_t fragment, uint64_t version, bool carry) {
  HeldFragment& held = s_.local.fragments[fragment];
  const uint64_t before = *held.version;
  RETURN_IF_ERROR(inbox_.FetchChanges(fragment));
  const absl::Status applied = inbox_.ApplyChanges(fragment, carry);
  outbox_.ForgetSpooled(fragment);
  if (absl::IsDataLoss(applied)) {
    // The copy in memory, or what came over the wire, is damaged; the loop
    // pulls it afresh.
    Alarm(fragment, version, std::string(applied.message()));
    return absl::OkStatus();
  }
  RETURN_IF_ERROR(applied);
  const uint64_t newest = s_.link->view()->fragments[fragment].version;
  if (newest <= *held.version) {
    held.outrun = 0;
  } else if (4 * (newest - *held.version) > 3 * (*held.version - before)) {
    // A download that has cut the lag by a quarter does not count as overtaken.
    ++held.outrun;
  }
  MarkPlace(held, steps_.position());
  if (s_.options.after_apply)
    s_.options.after_apply(*held.version, *s_.trainer);
  return absl::OkStatus();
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
  s_.local.fragments[fragment] = HeldFragment{};
  outbox_.ForgetSpooled(fragment);
}

void Agent::LeaveIfIdle(const Action& next, const RunView& view) {
  if (view.phase == RunPhase::kFinished) left_idle_ = false;
  WorkerTask task = WorkerTask::kUpkeep;
  if (leaving_ || next.kind == Action::Kind::kBegin ||
      next.kind == Action::Kind::kStep || next.kind == Action::Kind::kSubmit) {
    task = WorkerTask::kTraining;
  } else if (next.kind == Action::Kind::kWait &&
             std::ranges::none_of(s_.local.fragments, &HeldFragment::busy)) {
    task = WorkerTask::kNone;
  }
  const Instant now = s_.options.clock->Now();
  idle_.Observe(view, task, now);
  if (idle_.TimeLeft(now) > absl::ZeroDuration()) return;
  std::string why(WhyRunStandsStill(view));
  if (s_.link->away()) why = "the coordinator does not answer";
  if (why.empty()) why = view.notice.empty() ? "it has no round" : view.notice;
  DILOCO_LOG(WARNING) << "this worker has had nothing to do for "
                      << absl::FormatDuration(s_.options.idle_timeout)
                      << " (idle_timeout), because " << why
                      << "; it leaves, and resumes when started again worker="
                      << s_.options.worker;
  left_idle_ = true;
}

const char* Agent::WhyLeaving() const {
  if (left_idle_) return kIdleReason;
  return s_.options.stop_requested() ? "asked to stop" : "drained";
}

std::optional<Leaving> Agent::LookWhetherToLeave(
    const std::optional<RunView>& view) {
  if (left_idle_) s_.link->Drain();
  const std::optional<Instant> until = s_.link->hand_in_by();
  if (!until.has_value()) return Leaving::kNo;
  if (!leaving_) {
    leaving_ = true;
    DILOCO_LOG(INFO) << "leaving the run worker=" << s_.options.worker
                     << " reason=\"" << WhyLeaving()
                     << "\" round=" << s_.progress.round
                     << " window_step=" << s_.progress.window_step
                     << " drain_timeout="
                     << absl::FormatDuration(s_.options.drain_timeout);
    // The wait for the round's result may leave no time for a checkpoint.
    if (view.has_value() &&
        NeedsAnotherLease(s_.local, ToInput(*view, Leaving::kNo), Rules()))
      checkpoints_.Request();
    // Whether there is anybody to hand it in to: a part of a window that is
    // taken can only be handed in, a window that is left alone goes on.
    s_.Report("draining");
    s_.link->BeatNow();
  }
  if (s_.link->away()) {
    s_.link->WaitForChange(view.has_value() ? view->revision : 0, kSecondCall);
    s_.link->BeatNow();
  }
  const absl::Duration left = *until - s_.options.clock->Now();
  if (s_.link->away() || left <= absl::ZeroDuration()) return std::nullopt;
  if (!view.has_value() || view->leases.empty()) return Leaving::kWithSteps;
  if (!s_.options.may_step()) return Leaving::kWithSteps;
  // Staggered windows never end together. The steps until the last one ends
  // would be overwritten in the fragments that were submitted before.
  if (s_.layout.fragments.size() > 1 && !s_.Pipelined()) {
    return Leaving::kWithSteps;
  }
  // The windows are trained side by side and handed in one after the other.
  uint32_t to_go = 0;
  const ViewInput seen = ToInput(*view, Leaving::kNo);
  for (size_t i = 0; i < s_.local.fragments.size(); ++i) {
    const std::optional<LeaseView>& lease = seen.fragments[i].lease;
    if (!lease.has_value() || IsTaken(s_.local.fragments[i])) continue;
    to_go = std::max(to_go, StepsToGo(s_.local.fragments[i], *lease));
  }
  // The last of pipelined fragments has waited for the others.
  const double hand_in =
      outbox_.hand_in_seconds() *
      static_cast<double>(s_.Pipelined() ? 1 : view->leases.size());
  // The first upload gives an estimate, but the other fragments must not train
  // on without the one that was submitted.
  if (!WindowFits(to_go, s_.progress.step_seconds, hand_in, left))
    cuts_windows_short_ = true;
  return cuts_windows_short_ ? Leaving::kWithSteps : Leaving::kAfterWindow;
}

void Agent::TellWhatIsKept() {
  std::string kept;
  for (size_t i = 0; i < s_.local.fragments.size(); ++i) {
    const Window& window = s_.local.fragments[i].window;
    if (window.delivered || window.steps == 0) continue;
    if (!kept.empty()) kept += "; ";
    if (s_.local.fragments.size() > 1)
      absl::StrAppend(&kept, "fragment ", i, ": ");
    const std::optional<SpooledUpdate>& spooled = outbox_.spooled(i);
    if (spooled.has_value() && spooled->round == window.round &&
        checkpoints_.IsSaved()) {
      absl::StrAppend(&kept, "the update of ", spooled->value.steps,
                      " steps of round ", spooled->round, " (",
                      spooled->value.bytes,
                      " bytes) and a checkpoint are kept: the next start "
                      "submits it, or continues its steps");
    } else if (checkpoints_.IsSaved()) {
      absl::StrAppend(
          &kept, window.steps, " steps of round ", window.round,
          " are kept in a checkpoint: the next start continues them");
    } else {
      absl::StrAppend(&kept, "no checkpoint has all of the ", window.steps,
                      " steps of round ", window.round,
                      ": the next start resumes from the newest one");
    }
  }
  if (const uint32_t steps = UnsubmittedSteps(s_.local, Rules())) {
    const bool late =
        s_.options.clock->Now() >= s_.link->hand_in_by().value_or(Instant());
    DILOCO_LOG(WARNING)
        << steps << " steps were not submitted, because "
        << (s_.link->away() ? "the coordinator does not answer"
            : late          ? "drain_timeout was too short"
                            : "no open round could take them")
        << "; they count only if this worker resumes from its scratch "
           "directory worker="
        << s_.options.worker;
    if (kept.empty()) return;
  }
  if (kept.empty()) kept = "nothing is left to submit";
  DILOCO_LOG(INFO) << kept << " worker=" << s_.options.worker
                   << " scratch=" << s_.options.scratch;
}

absl::Status Agent::Finish(const absl::Status& status) {
  absl::Status outcome = status;
  // A checkpoint has every update that was taken.
  outbox_.FinishSpooling();
  // A superseded session must not touch the run, nor the scratch of the process
  // that took it over.
  if (!absl::IsPermissionDenied(status)) {
    // Past its time, a checkpoint that has all steps must do.
    const bool written =
        checkpoints_.IsSaved() && leaving_ &&
        s_.options.clock->Now() >= s_.link->hand_in_by().value_or(Instant());
    if (!absl::IsInternal(status) && !written) {
      absl::Status saved = checkpoints_.Save();
      // A full disk makes the store give up the shares of swapped nodes.
      if (absl::IsResourceExhausted(saved)) saved = checkpoints_.Save();
      // A process that a simulation has killed writes nothing.
      if (!saved.ok() && !absl::IsCancelled(saved)) {
        DILOCO_LOG(ERROR) << "the last checkpoint was not written error=\""
                          << saved.message() << "\"";
        // Launchers restart a worker that fails. That must not undo a drain by
        // the coordinator, and a finished run needs no checkpoint. A Python
        // script has yet to save its own state.
        const bool is_bridge = s_.options.end_on_global_model;
        if (leaving_ && s_.options.stop_requested() && !is_bridge) {
          // NOT_FOUND would be reported as bad usage.
          outcome.Update(absl::IsNotFound(saved)
                             ? absl::DataLossError(saved.message())
                             : saved);
        }
      }
    }
    if (leaving_ && status.ok()) TellWhatIsKept();
    if (status.ok() && !s_.link->away()) {
      // The run's report counts the last upload and window, too.
      s_.Report("leaving");
      s_.link->BeatNow();
    }
    if (leaving_) last_reason_ = WhyLeaving();
    if (!s_.link->away()) {
      (void)s_.options.port->Leave(status.ok() ? last_reason_
                                               : std::string(status.message()));
    }
  }
  s_.options.port->Shutdown();
  s_.link->Stop();
  EndJobs();
  return outcome;
}

}  // namespace diloco
