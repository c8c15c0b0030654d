#include "coordinator/runtime/sessions.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/protocol/lineage.h"
#include "common/security/session_tag.h"
#include "coordinator/core/soft.h"
#include "coordinator/runtime/leader/store_aggregator.h"

namespace diloco {

namespace {

RunSettings SettingsFor(const SettingsView& settings,
                        const WorkerState& worker) {
  RunSettings run = settings.run;
  if (settings.policy.text) run.leased_data = IsLeased(settings.policy, worker);
  return run;
}

// Earlier releases did not record a worker's sources.
void WarnOfUnknownMixture(const State& state, const WorkerJoined& joined) {
  const auto worker = state.workers.find(joined.worker);
  if (!joined.stage.has_value() || joined.stage->sources.size() < 2 ||
      worker == state.workers.end() || worker->second.stages.size() > 1 ||
      worker->second.data_end == 0)
    return;
  DILOCO_LOG(WARNING) << "assuming that this worker had the same mixture "
                         "before its upgrade; if not, its data may repeat, and "
                         "the ledger's counts by source are wrong worker="
                      << joined.worker;
}

bool AdvancesTransfer(const ProgressReport& before, const ProgressReport& now) {
  // Heartbeats and views alone stay below this.
  constexpr uint64_t kControlBytes = 32 << 10;
  return now.bytes_sent + now.bytes_received >
         before.bytes_sent + before.bytes_received + kControlBytes;
}

void NameChanges(const VersionStore& versions, RunView& view) {
  versions.ReadIndex([&view](const VersionIndex& index) {
    for (FragmentView& shown : view.fragments) {
      const auto found = index.versions.find({shown.fragment, shown.version});
      if (found == index.versions.end() || found->second.blob.bytes == 0)
        continue;
      shown.change_digest = found->second.blob.digest;
      shown.change_bytes = found->second.blob.bytes;
    }
  });
}

}  // namespace

Sessions::Sessions(RunContext& run, Sequencer& sequencer, Fence& fence,
                   std::function<std::string()> write_trouble)
    : run_(run),
      sequencer_(sequencer),
      fence_(fence),
      write_trouble_(std::move(write_trouble)) {
  view_changes_.NoteForAll(sequencer_.state());
}

absl::StatusOr<std::string> Sessions::Caller(const std::string& session,
                                             const Fencing& fencing) {
  const absl::Status current = fence_.Check(fencing);
  if (fence_.superseded()) {
    DILOCO_LOG(ERROR)
        << "refused worker="
        << WorkerOfSession(sequencer_.state(), session).value_or("unknown")
        << ": " << current.message();
  }
  RETURN_IF_ERROR(current);
  ASSIGN_OR_RETURN(std::string worker, WorkerOf(session));
  HearEvent(sequencer_.soft(), BeatEvent{worker}, run_.options.clock->Now());
  return worker;
}

absl::StatusOr<std::string> Sessions::WorkerOf(const std::string& session) {
  if (const auto known = callers_.find(session); known != callers_.end())
    return known->second;
  ASSIGN_OR_RETURN(const std::string worker,
                   WorkerOfSession(sequencer_.state(), session));
  return callers_[session] = worker;
}

absl::StatusOr<std::string> Sessions::AskCaller(const std::string& session,
                                                const Fencing& fencing) {
  RETURN_IF_ERROR(sequencer_.Stalled());
  return sequencer_.Ask<std::string>([&] { return Caller(session, fencing); });
}

void Sessions::Serve(const std::string& session, const Fencing& fencing,
                     const std::function<void(absl::Status)>& done,
                     std::function<void(const std::string&)> work) {
  const absl::Status stalled = sequencer_.Stalled();
  if (!stalled.ok()) return done(stalled);
  sequencer_.Serve(
      done, [this, session, fencing, done, work = std::move(work)] {
        const absl::StatusOr<std::string> worker = Caller(session, fencing);
        worker.ok() ? work(*worker) : done(worker.status());
      });
}

void Sessions::Join(JoinEvent event, Fencing last_seen,
                    std::optional<Digest> settings_digest,
                    const Done<JoinReply>& done) {
  const absl::Status stalled = sequencer_.Stalled();
  if (!stalled.ok()) return done(stalled);
  event.from_related_run =
      AreRelatedRuns(last_seen.lineage, fence_.fencing().lineage);
  if (fence_.IsPast(last_seen.lineage)) {
    // The worker's values and session belong to a lineage that has ended. A
    // backup does not know the settings that the run had later.
    settings_digest.reset();
    event.previous_session.clear();
    event.fresh = true;
    event.data_cursor = 0;
    last_seen = Fencing{};
  }
  const absl::Status fencing = fence_.Check(last_seen);
  if (!fencing.ok()) {
    if (fence_.superseded()) {
      DILOCO_LOG(ERROR) << "refused worker=" << event.worker << ": "
                        << fencing.message();
    }
    return done(fencing);
  }
  event.new_session = TagSession(run_.options.random_bytes(16), event.worker);
  sequencer_.Serve(done, [this, event = std::move(event), settings_digest,
                          done] {
    const State& state = sequencer_.state();
    // A worker may come back with those of any time of the run.
    if (settings_digest.has_value() &&
        *settings_digest != state.settings_digest &&
        std::find(state.settings.former.begin(), state.settings.former.end(),
                  *settings_digest) == state.settings.former.end()) {
      return done(
          WithCause(Cause::kOtherRun,
                    absl::FailedPreconditionError(absl::StrCat(
                        "the worker's scratch belongs to run settings ",
                        settings_digest->Short(), ", this run has ",
                        state.settings_digest.Short(),
                        ": give the worker's file another `scratch`"))));
    }
    Admit(event, done);
  });
}

void Sessions::Admit(const JoinEvent& event, const Done<JoinReply>& done) {
  sequencer_.Submit(event, [this, worker = event.worker, files = event.files,
                            done](const absl::Status& status, uint64_t) {
    if (!status.ok()) return done(status);
    // Runs on the sequencer's thread: the state is the one just evolved.
    const State& joined = sequencer_.state();
    const auto it = joined.workers.find(worker);
    if (it == joined.workers.end()) {
      return done(
          absl::InternalError("internal error: the join registered no worker"));
    }
    // The reported state and peer belong to the previous session.
    progress_[worker].state.clear();
    progress_[worker].peer.clear();
    progress_[worker].store_trouble.clear();
    progress_[worker].text.reset();
    const uint64_t revoked =
        it->second.data.revoked * joined.data.window_tokens;
    const std::vector<DataStage>& stages = it->second.stages;
    const uint64_t stage_begin =
        stages.empty() ? 0 : stages.back().begin * stages.back().seq_len;
    const SettingsView& settings = *run_.settings.in_force();
    done(JoinReply{
        .fencing = fence_.fencing(),
        .session = it->second.session,
        .settings = SettingsFor(settings, it->second),
        .settings_digest = joined.settings_digest,
        .lease = settings.policy.lease,
        .beat_every = BeatInterval(settings.policy),
        .settings_revision = settings.revision,
        .data_end = std::max({it->second.data_end, revoked, stage_begin}),
        .data_numbers = FileNumbers(sequencer_.policy(), files),
        .data_stages = stages});
  });
}

void Sessions::Watch(const std::string& session, const Fencing& fencing,
                     uint64_t known_revision, absl::Duration max_wait,
                     const Done<RunView>& done) {
  Serve(session, fencing, done, [=, this](const std::string& worker) {
    if (view_changes_.IsStale(sequencer_.state(), worker, known_revision) ||
        max_wait <= absl::ZeroDuration()) {
      return done(MakeView(worker));
    }
    watchers_.push_back(
        {worker, session, known_revision, sequencer_.Now() + max_wait, done});
    next_answer_at_ = std::min(next_answer_at_, watchers_.back().answer_at);
  });
}

RunView Sessions::MakeView(const std::string& worker) {
  const State& state = sequencer_.state();
  RunView view = ViewFor(sequencer_.policy(), state, sequencer_.soft(), worker,
                         run_.options.clock->Now());
  view.fencing = fence_.fencing();
  view.revision = state.revision;
  for (uint32_t f = 0; f < state.fragments.size(); ++f) {
    const FragmentState& fragment = state.fragments[f];
    view.fragments.push_back(
        {f, fragment.version, fragment.digest,
         fragment.open.has_value() ? fragment.open->round : 0});
  }
  // In a store, only Resolve keeps a file from being deleted under its reader.
  if (state.parts > 1 && run_.store == nullptr)
    NameChanges(run_.versions, view);
  view.folded_tokens = state.folded_tokens;
  view.settings_revision = run_.settings.in_force()->revision;
  view.settings =
      SettingsFor(*run_.settings.in_force(), state.workers.at(worker));
  // The core knows of no disk.
  const std::string trouble = write_trouble_();
  if (!trouble.empty()) {
    view.AddNews("the coordinator waits for disk space: " + trouble);
  }
  return view;
}

void Sessions::Beat(const std::string& session, const Fencing& fencing,
                    ProgressReport progress, const Done<uint64_t>& done) {
  Serve(session, fencing, done,
        [this, progress = std::move(progress), done](
            const std::string& worker) { TakeBeat(worker, progress, done); });
}

void Sessions::TakeBeat(const std::string& worker,
                        const ProgressReport& progress,
                        const Done<uint64_t>& done) {
  const State& state = sequencer_.state();
  const std::string& refusal = state.workers.at(worker).refusal;
  if (!refusal.empty()) {
    return done(absl::FailedPreconditionError(refusal));
  }
  BeatEvent beat{worker, progress.step_seconds};
  beat.window = WindowReport{progress.round,        progress.window_step,
                             progress.unsent_steps, progress.unsent_tokens,
                             progress.version,      progress.digest};
  beat.others = progress.others;
  beat.data_wanted = progress.data_wanted;
  beat.download_seconds = progress.download_seconds;
  beat.offer = progress.offer;
  beat.sync_round = progress.sync_round;
  beat.sync_seconds = progress.sync_seconds;
  beat.text = progress.text;
  beat.downloading = progress.state == "downloading" ||
                     progress.state == "applied" || progress.state == "probing";
  // A new offer or shard may be all that a round is waiting for.
  const Soft::Worker& before = sequencer_.soft().workers[worker];
  const bool offers = (beat.offer.has_value() && beat.offer != before.offer) ||
                      (beat.text.has_value() && beat.text != before.text);
  if (const absl::Status held = CheckHeld(beat); !held.ok()) {
    return done(held);
  }
  HearEvent(sequencer_.soft(), beat, run_.options.clock->Now());
  if (AdvancesTransfer(std::exchange(progress_[worker], progress), progress))
    sequencer_.soft().workers[worker].stall.moved_at =
        run_.options.clock->Now();
  if (run_.store != nullptr) {
    run_.store->holds().Heard(worker, *beat.window);
    for (const WindowReport& copy : beat.others)
      run_.store->holds().Heard(worker, copy);
  }
  const Membership membership = state.workers.at(worker).membership;
  if (membership == Membership::kActive) {
    run_.metrics.SetWorker(worker, progress);
  }
  if (progress.probe.has_value() && membership != Membership::kLeft) {
    return TakeProbe(worker, {*progress.probe, worker}, done);
  }
  const LeasedData& data = state.workers.at(worker).data;
  if (membership == Membership::kLost || offers ||
      beat.data_wanted > data.end * state.data.window_tokens) {
    sequencer_.Submit(beat, nullptr);
  }
  done(state.revision);
}

absl::Status Sessions::CheckHeld(const BeatEvent& beat) {
  const State& state = sequencer_.state();
  std::vector<WindowReport> held = beat.others;
  held.push_back(*beat.window);
  for (const WindowReport& copy : held) {
    if (copy.fragment >= state.fragments.size()) {
      return absl::InvalidArgumentError(absl::StrCat(
          "worker ", beat.worker, " reports fragment ", copy.fragment,
          ", the run has ", state.fragments.size()));
    }
    const FragmentState& of = state.fragments[copy.fragment];
    const std::string fragment =
        state.fragments.size() < 2
            ? ""
            : absl::StrCat(" of fragment ", copy.fragment);
    if (copy.version > of.version) {
      return fence_.Superseded(absl::StrCat(
          "worker ", beat.worker, " holds version ", copy.version, fragment,
          " of this lineage, the newest here is ", of.version,
          ": an older copy of the state directory was put back"));
    }
    if (!copy.digest.has_value() || copy.version != of.version ||
        *copy.digest == of.digest) {
      continue;
    }
    std::string& alarm = digest_alarms_[beat.worker];
    const std::string now =
        absl::StrCat(copy.version, fragment, copy.digest->Short());
    if (alarm == now) continue;
    alarm = now;
    run_.metrics.digest_mismatches->Increment();
    DILOCO_LOG(ERROR)
        << "digest differs run=" << state.run << " worker=" << beat.worker
        << " fragment=" << copy.fragment << " version=" << copy.version
        << " worker_digest=" << copy.digest->Short()
        << " published=" << of.digest.Short()
        << " hint=\"the worker downloads the global model again\"";
  }
  return absl::OkStatus();
}

void Sessions::TakeProbe(const std::string& worker, ProbeEvent probe,
                         const Done<uint64_t>& done) {
  const ProbeVerdict::Kind verdict = JudgeProbe(sequencer_.state(), probe).kind;
  if (!sequencer_.soft().workers[worker].probed ||
      verdict == ProbeVerdict::Kind::kDiffers) {
    run_.metrics.CountProbe(verdict);
  }
  sequencer_.Submit(
      std::move(probe),
      [this, worker, done](const absl::Status& status, uint64_t) {
        if (!status.ok()) return done(status);
        const State& state = sequencer_.state();
        const auto known = state.workers.find(worker);
        if (known != state.workers.end() && !known->second.refusal.empty()) {
          return done(absl::FailedPreconditionError(known->second.refusal));
        }
        done(state.revision);
      });
}

void Sessions::Resolve(const std::string& session, const Fencing& fencing,
                       uint32_t fragment, std::optional<uint64_t> have,
                       const Done<ResolveOutcome>& done) {
  Serve(session, fencing, done, [=, this](const std::string& worker) {
    const State& state = sequencer_.state();
    if (fragment >= state.fragments.size()) {
      return done(absl::InvalidArgumentError(
          absl::StrCat("fragment ", fragment, " does not exist; the run has ",
                       state.fragments.size())));
    }
    const uint64_t version = state.fragments[fragment].version;
    const Instant until = sequencer_.Now() + kReaderPin;
    auto steps = run_.versions.Resolve(fragment, have, version, until);
    if (!steps.ok()) return done(steps.status());
    run_.versions.PinTogether({*steps}, until);
    if (run_.store != nullptr)
      run_.store->holds().Resolved(worker, fragment, *steps);
    done(ResolveOutcome{fence_.fencing(), version, *std::move(steps)});
  });
}

void Sessions::SubmitFor(const std::string& session, const Fencing& fencing,
                         std::function<Event(const std::string& worker)> make,
                         const std::function<void(absl::Status)>& done) {
  Serve(session, fencing, done,
        [this, make = std::move(make), done](const std::string& worker) {
          sequencer_.Submit(make(worker), [done](const absl::Status& status,
                                                 uint64_t) { done(status); });
        });
}

void Sessions::OnDurable(const Fact& fact) {
  const State& state = sequencer_.state();
  view_changes_.Note(state, fact);
  if (std::holds_alternative<WorkerJoined>(fact) ||
      std::holds_alternative<WorkerDeparted>(fact))
    callers_.clear();
  if (const auto* departed = std::get_if<WorkerDeparted>(&fact)) {
    run_.metrics.RemoveWorker(departed->worker);
  }
  // A join can make the state forget workers that left long ago.
  if (!std::holds_alternative<WorkerJoined>(fact)) return;
  WarnOfUnknownMixture(state, std::get<WorkerJoined>(fact));
  const auto forgotten = [&state](const auto& entry) {
    return !state.workers.contains(entry.first);
  };
  std::erase_if(progress_, forgotten);
  std::erase_if(digest_alarms_, forgotten);
  std::erase_if(sequencer_.soft().workers, forgotten);
}

void Sessions::AnswerWatchers() {
  const Instant now = run_.options.clock->Now();
  const State& state = sequencer_.state();
  // A watcher waits only while its view is current, and most batches add no
  // record.
  if (std::exchange(answered_revision_, state.revision) == state.revision &&
      now < next_answer_at_)
    return;
  next_answer_at_ = absl::InfiniteDuration();
  std::vector<Watcher> due;
  std::erase_if(watchers_, [&](Watcher& watcher) {
    if (!view_changes_.IsStale(state, watcher.worker, watcher.known_revision) &&
        now < watcher.answer_at) {
      next_answer_at_ = std::min(next_answer_at_, watcher.answer_at);
      return false;
    }
    due.push_back(std::move(watcher));
    return true;
  });
  for (Watcher& watcher : due) {
    const absl::StatusOr<std::string> worker = WorkerOf(watcher.session);
    if (worker.ok()) {
      watcher.done(MakeView(*worker));
    } else {
      watcher.done(worker.status());
    }
  }
}

void Sessions::CancelWatchers() {
  for (const Watcher& watcher : std::exchange(watchers_, {}))
    watcher.done(Sequencer::Stopping());
}

}  // namespace diloco
