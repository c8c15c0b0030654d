#include "worker/runtime/agent.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/model/fragments.h"
#include "common/protocol/lineage.h"
#include "worker/sync/device_watch.h"

namespace diloco {
namespace {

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
  site_evaluator_.Reset();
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
    if (!s_.options.HasOwnLoop()) steps_.Seek(0);
    RETURN_IF_ERROR(AsConfigured(steps_.OpenData()));
    RETURN_IF_ERROR(PrepareTraining());
  } else {
    RETURN_IF_ERROR(steps_.FollowStages());
  }
  return StartTrainer();
}

absl::Status Agent::StartTrainer() {
  precision_ = s_.joined.settings.train.precision;
  {
    const DeviceWatch::Call watched("release of the model");
    s_.trainer.reset();  // A device may not have room for two.
  }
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
  s_.machine.Reset(s_.layout.fragments.size());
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
    LeaseView& shown = input.fragments[lease.fragment].lease.emplace(lease);
    // Each turn would cost a whole checkpoint.
    if (s_.options.checkpoint_with_update && lease.eager) shown.take_after = 0;
  }
  for (const EvalView& eval : view.evals) {
    input.evals.push_back({eval.version, eval.slice, eval.versions});
  }
  return input;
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
    NoteJobs();
    CountSyncWork(begin);
    if (status.ok()) RETURN_IF_ERROR(FollowPrecision());
    const Action action = ChooseAction(*view, *leaving, status.ok());
    const bool finished = action.kind == Kind::kFinish;
    if (s_.options.between_steps && s_.HoldsAll() &&
        (finished || action.kind == Kind::kStep)) {
      RETURN_IF_ERROR(
          s_.options.between_steps(s_, steps_.position(), finished));
    }
    if (action.kind == Kind::kLeave || finished) return absl::OkStatus();
    if (status.ok()) status = Perform(action, *view);
    if (!status.ok()) RETURN_IF_ERROR(AwaitRetry(status, *view));
  }
}

Action Agent::ChooseAction(RunView& view, Leaving leaving, bool may_act) {
  using Kind = Action::Kind;
  using Direction = AgentOptions::Direction;
  const Direction direction =
      s_.options.direct(steps_.position(), s_.local, &view);
  ViewInput input = ToInput(view, leaving);
  input.has_data &= direction != Direction::kNoStep;
  input.may_overlap = direction != Direction::kNoStep;
  Action action;
  if (may_act) {
    action = NextAction(s_.local, input, s_.Rules());
    if (action.kind == Kind::kWait && input.has_data &&
        direction == Direction::kStep) {
      action = {.kind = Kind::kStep};
    }
  }
  steps_.WantData(std::max<uint32_t>(StepsAhead(s_.local, input, s_.Rules()),
                                     action.wants_data));
  LogReason(action);
  LeaveIfIdle(action, view);
  if ((action.kind == Kind::kStep || action.kind == Kind::kWait) && !leaving_ &&
      evaluator_.ShouldRepeatProbe(view)) {
    action.kind = Kind::kProbe;
  }
  if (site_evaluator_.IsDue(view, steps_.data()) && !leaving_ &&
      (action.kind == Kind::kStep || action.kind == Kind::kWait ||
       action.kind == Kind::kFinish)) {
    action = {.kind = Kind::kEvaluate, .slice = kPrivateTextSlice};
  }
  return action;
}

void Agent::LogReason(const Action& action) {
  if (action.reason.empty() || action.reason == last_reason_) return;
  last_reason_ = action.reason;
  // Waiting for the others and merging are part of every round. A merge is news
  // only if the round has closed without this worker's steps.
  if ((action.kind == Action::Kind::kWait && !action.wants_data) ||
      (action.kind == Action::Kind::kCatchUp &&
       (!s_.Reports(action.fragment) ||
        s_.local.fragments[action.fragment].delivered() ||
        s_.local.fragments[action.fragment].window.steps == 0))) {
    DILOCO_LOG(DEBUG) << action.reason << " worker=" << s_.options.worker;
  } else {
    DILOCO_LOG(INFO) << action.reason << " worker=" << s_.options.worker;
  }
}

absl::Status Agent::AwaitRetry(const absl::Status& status,
                               const RunView& view) {
  if (!MayRetry(status)) return status;
  RETURN_IF_ERROR(s_.link->fatal());
  // Cancelled: a transfer that nobody wants any more; the next view says
  // what is wanted instead.
  if (!absl::IsCancelled(status) && last_reason_ != status.message()) {
    last_reason_ = std::string(status.message());
    DILOCO_LOG(WARNING) << "trying again worker=" << s_.options.worker
                        << " error=\"" << status.message() << "\"";
  }
  s_.link->WaitForChange(view.revision, kRetryWait);
  return absl::OkStatus();
}

void Agent::NoteJobs() {
  for (uint32_t i = 0; i < s_.local.fragments.size(); ++i) {
    s_.machine.SetJob(i, outbox_.busy(i)  ? FragmentJob::kUpload
                         : inbox_.busy(i) ? FragmentJob::kDownload
                                          : FragmentJob::kNone);
  }
}

absl::Status Agent::CollectJobs(const RunView& view, Leaving leaving) {
  for (uint32_t i = 0; i < s_.local.fragments.size(); ++i) {
    RETURN_IF_ERROR(outbox_.CollectHandIn(i));
    RETURN_IF_ERROR(inbox_.CollectJob(i, leaving));
  }
  outbox_.FollowVerdicts(view);
  const bool needs_result =
      NeedsAnotherLease(s_.local, ToInput(view, leaving), s_.Rules());
  s_.link->SetHeld(UnsubmittedSteps(s_.local, s_.Rules()), needs_result);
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

void Agent::LeaveIfIdle(const Action& next, const RunView& view) {
  if (view.phase == RunPhase::kFinished) left_idle_ = false;
  WorkerTask task = WorkerTask::kUpkeep;
  if (leaving_ || next.kind == Action::Kind::kBegin ||
      next.kind == Action::Kind::kStep || next.kind == Action::Kind::kDefer ||
      next.kind == Action::Kind::kSubmit) {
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
        NeedsAnotherLease(s_.local, ToInput(*view, Leaving::kNo), s_.Rules()))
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
    if (s_.local.fragments[i].delivered() || window.steps == 0) continue;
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
  if (const uint32_t steps = UnsubmittedSteps(s_.local, s_.Rules())) {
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
  site_evaluator_.LogLast();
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
