// Wires the parts of a running coordinator together, and passes each call to
// the part that owns it.
#include "coordinator/runtime/coordinator.h"

#include <algorithm>
#include <atomic>
#include <utility>

#include "common/base/status_macros.h"
#include "coordinator/core/soft.h"
#include "coordinator/remote/journal_keeper.h"
#include "coordinator/runtime/leader/slice_uploads.h"
#include "coordinator/runtime/leader/store_aggregator.h"
#include "coordinator/runtime/leader/store_trials.h"
#include "coordinator/runtime/recovery.h"
#include "coordinator/runtime/served_files.h"
#include "coordinator/runtime/served_text.h"
#include "coordinator/runtime/settings_changes.h"
#include "coordinator/runtime/status_board.h"
#include "coordinator/runtime/uploads.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

class CoordinatorImpl final : public Coordinator {
 public:
  CoordinatorImpl(std::unique_ptr<RunContext> run, ServedFiles files,
                  Recovered& recovered)
      : run_(std::move(run)),
        files_(std::move(files)),
        fence_(run_->options, recovered.state),
        sequencer_(SequencerOptions(recovered)),
        steps_(*run_, sequencer_, recovered.open_segment),
        space_(*run_, sequencer_, steps_),
        uploads_(*run_, sequencer_),
        slice_uploads_(*run_, uploads_),
        sessions_(*run_, sequencer_, fence_, [this] { return WriteTrouble(); }),
        board_(
            {*run_, sequencer_, fence_, sessions_, space_,
             [this] { return NotReady(); }, [this] { return DiskTrouble(); }},
            std::move(recovered.events), std::move(recovered.health)),
        joiner_(std::move(recovered.joiner)) {
    run_->metrics.Restore(sequencer_.state());
    if (Leadership* const store = run_->options.store)
      keeper_.emplace(*store, run_->versions);
    run_->aggregator->Start(sequencer_.state());
    steps_.Start(recovered.made);
    sequencer_.Start();
  }
  ~CoordinatorImpl() override { CoordinatorImpl::Stop(); }

  Sequencer& sequencer() { return sequencer_; }

  void Join(JoinEvent event, Fencing last_seen,
            std::optional<Digest> settings_digest,
            Done<JoinReply> done) override {
    sessions_.Join(std::move(event), std::move(last_seen), settings_digest,
                   done);
  }
  void Watch(std::string session, Fencing fencing, uint64_t known_revision,
             absl::Duration max_wait, Done<RunView> done) override {
    sessions_.Watch(session, fencing, known_revision, max_wait, done);
  }
  void Beat(std::string session, Fencing fencing, ProgressReport progress,
            Done<uint64_t> done) override {
    if (run_->store != nullptr) {
      // The worker repeats the counts of a heartbeat that is refused.
      done = [this, answer = std::move(done), errors = progress.store_errors,
              bytes = progress.store_bytes_received](
                 const absl::StatusOr<uint64_t>& revision) {
        if (revision.ok()) {
          board_.CountBulkBytes(0, bytes);
          run_->options.store->CountErrors(errors);
        }
        answer(revision);
      };
    }
    sessions_.Beat(session, fencing, std::move(progress), done);
  }
  void Resolve(std::string session, Fencing fencing, uint32_t fragment,
               std::optional<uint64_t> have,
               Done<ResolveOutcome> done) override {
    sessions_.Resolve(session, fencing, fragment, have, done);
  }
  void ReportEval(std::string session, Fencing fencing, EvalReportEvent report,
                  std::function<void(absl::Status)> done) override {
    const auto event = [report](const std::string& worker) mutable {
      report.worker = worker;
      return report;
    };
    sessions_.SubmitFor(session, fencing, event, done);
  }
  void Leave(std::string session, Fencing fencing, std::string reason,
             std::function<void(absl::Status)> done) override {
    const auto event = [reason](const std::string& worker) {
      return LeaveEvent{worker, reason};
    };
    sessions_.SubmitFor(session, fencing, event, done);
  }

  absl::StatusOr<BeginOutcome> BeginUpload(const std::string& session,
                                           const Fencing& fencing,
                                           uint32_t fragment, uint64_t round,
                                           const UpdateValue& value) override {
    ASSIGN_OR_RETURN(const std::string worker,
                     sessions_.AskCaller(session, fencing));
    if (run_->store != nullptr)
      return absl::FailedPreconditionError(
          "this run takes updates only through its store; restart this worker");
    return uploads_.Begin({fragment, round, worker}, value);
  }
  absl::StatusOr<std::shared_ptr<Upload>> OpenUpload(const std::string& session,
                                                     const Fencing& fencing,
                                                     uint32_t fragment,
                                                     uint64_t round) override {
    ASSIGN_OR_RETURN(const std::string worker,
                     sessions_.AskCaller(session, fencing));
    return uploads_.Open({fragment, round, worker});
  }
  absl::StatusOr<FinishOutcome> FinishUpload(const std::string& session,
                                             const Fencing& fencing,
                                             uint32_t fragment, uint64_t round,
                                             const Digest& digest) override {
    ASSIGN_OR_RETURN(const std::string worker,
                     sessions_.AskCaller(session, fencing));
    return uploads_.Finish({fragment, round, worker}, digest);
  }
  absl::StatusOr<SlicesOutcome> SendSlices(const std::string& session,
                                           const Fencing& fencing,
                                           uint32_t fragment, uint64_t round,
                                           const UpdateValue& value,
                                           const SliceReport& report) override {
    if (run_->store == nullptr)
      return absl::FailedPreconditionError("this run has no store");
    RETURN_IF_ERROR(fence_.Check(fencing));
    if (slice_uploads_.IsValidating(session, fragment, round))
      return SlicesOutcome{.queued = true};
    ASSIGN_OR_RETURN(const std::string worker,
                     sessions_.AskCaller(session, fencing));
    return slice_uploads_.Send(session, {fragment, round, worker}, value,
                               report);
  }
  absl::StatusOr<LocatedFile> LocateFile(const std::string& reader,
                                         const Digest& digest,
                                         uint32_t first) override {
    return files_.Locate(reader, digest, first);
  }
  absl::StatusOr<StoreTrial> OfferStoreTrial() override {
    return SignStoreTrial(*run_);
  }
  TaskQueue* tasks() override {
    return run_->store == nullptr ? nullptr : &run_->store->work().queue();
  }
  absl::StatusOr<ServedFile> FindFile(const Digest& digest) override {
    return files_.Find(digest);
  }
  absl::StatusOr<std::string> ReadText(const std::string& session,
                                       const TextRange& range) override {
    // A digest names a validation shard.
    const absl::StatusOr<Digest> shard = Digest::FromHex(range.name);
    if (!range.name.empty() && !shard.ok()) return text_.Read("", range);
    ASSIGN_OR_RETURN(const std::string worker,
                     sessions_.AskCaller(session, fencing()));
    if (!shard.ok()) return text_.Read(worker, range);
    ASSIGN_OR_RETURN(std::string bytes,
                     files_.ReadShard(*shard, range.offset, range.bytes));
    board_.CountBulkBytes(0, bytes.size());
    return bytes;
  }
  absl::StatusOr<VersionSource> DescribeVersion(
      std::optional<ModelName> name) override {
    RETURN_IF_ERROR(sequencer_.Stalled());
    // The newest one whose files the store knows; the journal may be ahead.
    ASSIGN_OR_RETURN(const uint64_t newest, sequencer_.Ask<uint64_t>([this] {
      return sequencer_.state().newest.version;
    }));
    ASSIGN_OR_RETURN(const JournalSummary run,
                     SummariseWholeJournal(options().fs, options().state_dir));
    ASSIGN_OR_RETURN(
        VersionSource source,
        SourceOf(options().fs, options().state_dir, run, run_->versions, name,
                 newest, sequencer_.Now() + kReaderPin));
    if (run_->store != nullptr) run_->store->holds().BeginExport(source.files);
    return source;
  }
  void EndExport(const VersionSource& source) override {
    if (run_->store != nullptr) run_->store->holds().EndExport(source.files);
  }
  void CountBulkBytes(uint64_t received, uint64_t sent) override {
    board_.CountBulkBytes(received, sent);
  }

  void GetStatus(Done<StatusReport> done) override { board_.GetStatus(done); }
  void GetEvents(uint64_t after_sequence, absl::Duration max_wait,
                 Done<EventsOutcome> done) override {
    board_.GetEvents(after_sequence, max_wait, done);
  }
  void ChangeSettings(SettingsChange change,
                      Done<SettingsOutcome> done) override {
    sequencer_.Serve(done, [=, this] {
      SubmitSettingsChange(run_->settings, sequencer_, change, done);
    });
  }
  void GetSettings(Done<SettingsReport> done) override {
    sequencer_.Serve(done, [=, this] {
      done(ReportSettings(run_->settings, sequencer_.state(), fencing()));
    });
  }
  void ChangeKept(KeepRequest request, Done<std::string> done) override {
    sequencer_.Serve(done, [=, this] {
      steps_.ChangeKept(request, space_.LeastBytes(), done);
    });
  }
  void Admin(Event event, std::function<void(absl::Status)> done) override {
    sequencer_.Submit(std::move(event), [done](const absl::Status& status,
                                               uint64_t) { done(status); });
  }

  Fencing fencing() const override { return fence_.fencing(); }
  const CoordinatorOptions& options() const override { return run_->options; }
  std::optional<FileRef> eval_shard() const override {
    return files_.eval_shard();
  }
  std::vector<std::pair<std::string, FileRef>> tokenizer_files()
      const override {
    return files_.tokenizer_files();
  }
  std::string NotReady() const override {
    if (stopped_) return "stopping";
    const std::string trouble = sequencer_.trouble();
    return trouble.empty() ? DiskTrouble() : trouble;
  }

  void Stop() override {
    if (stopped_.exchange(true)) return;
    steps_.RequestStop();
    sequencer_.Stop();
    run_->aggregator->Stop();
    steps_.Join();
    sessions_.CancelWatchers();
    board_.CancelWaiters();
    if (keeper_.has_value()) keeper_->Stop();
  }

 private:
  // The returned callbacks run only after the constructor has started the
  // sequencer.
  Sequencer::Options SequencerOptions(Recovered& recovered) {
    Sequencer::Options wiring;
    wiring.policy = run_->settings.in_force()->policy;
    wiring.policy_of = [this](const State& state) {
      run_->settings.Follow(state);
      return run_->settings.in_force()->policy;
    };
    wiring.clock = run_->options.clock;
    wiring.threads = run_->options.threads;
    wiring.soft = StartSoft(recovered.state, wiring.clock->Now());
    wiring.state = std::move(recovered.state);
    wiring.journal = std::move(recovered.journal);
    if (const Leadership* store = run_->options.store) {
      wiring.medium = "store";
      wiring.held_up = [store] { return !store->report().trouble.empty(); };
    } else {
      wiring.held_up = [this] { return DiskHoldsWorkersUp(); };
    }
    wiring.on_durable = [this](const auto& facts) { OnDurable(facts); };
    wiring.after_batch = [this] {
      board_.KeepStatus();
      steps_.QueueClosedRounds(
          [this](uint32_t fragment) { return space_.IsShort(fragment); });
      sessions_.AnswerWatchers();
      board_.AnswerWaiters();
    };
    wiring.no_room = [this] {
      return space_.NoRoom(!uploads_.trouble().empty());
    };
    wiring.on_full = [this] { space_.RequestRoom(); };
    wiring.on_fatal = [this](const absl::Status& why) { run_->Fatal(why); };
    return wiring;
  }

  void OnDurable(const std::vector<AppliedFact>& facts) {
    const absl::Time now = run_->options.clock->WallTime();
    bool published = false, closed = false, admitted = false;
    for (const AppliedFact& applied : facts) {
      run_->metrics.journal_records->Increment();
      run_->versions.Learn(applied.fact);
      steps_.OnDurable(applied.fact);
      for (const Fact& whole : joiner_.Add(applied.fact)) {
        run_->metrics.Count(whole);
        steps_.OnWholeRecord(whole);
        board_.OnWholeRecord(whole);
      }
      uploads_.OnDurable(applied.fact);
      slice_uploads_.OnDurable(applied.fact);
      run_->aggregator->OnDurable(applied.fact);
      sessions_.OnDurable(applied.fact);
      board_.OnDurable(applied, now);
      published |= std::holds_alternative<VersionPublished>(applied.fact);
      closed |= std::holds_alternative<RoundClosed>(applied.fact);
      // A crash may have lost the change that followed a join.
      admitted |= std::holds_alternative<WorkerJoined>(applied.fact) ||
                  std::holds_alternative<UpdateCommitted>(applied.fact);
    }
    run_->keeper.Follow(sequencer_.state().kept);
    run_->metrics.SetState(sequencer_.state());
    if (keeper_.has_value()) keeper_->OnCommit();
    if (admitted) FitToSites(run_->settings, sequencer_);
    if (published) PickUplink(run_->settings, sequencer_);
    // The next round opens only after the outer step, so the choice is in time.
    if (closed) PickInterval(run_->settings, sequencer_);
  }

  // Why updates or versions wait for disk space; empty if they do not.
  std::string WriteTrouble() const {
    const std::string trouble = uploads_.trouble();
    return trouble.empty() ? steps_.trouble() : trouble;
  }

  std::string DiskTrouble() const {
    const std::string trouble = WriteTrouble();
    return trouble.empty() ? space_.alarm() : trouble;
  }

  // Whether a worker that is late now may be so for lack of disk space. Only
  // the sequencer's thread may call it.
  bool DiskHoldsWorkersUp() {
    // Only a whole upload ends the uploads' alarm, and its worker may be gone.
    constexpr absl::Duration kUploadRetry = absl::Seconds(30);
    if (!uploads_.trouble().empty() &&
        (!sequencer_.soft().no_room.empty() ||
         sequencer_.Now() - uploads_.failed_at() < kUploadRetry))
      return true;
    if (steps_.trouble().empty() && space_.alarm().empty()) return false;
    return std::ranges::any_of(
        sequencer_.state().fragments,
        [](const FragmentState& of) { return of.open.has_value(); });
  }

  std::atomic<bool> stopped_ = false;
  const std::unique_ptr<RunContext> run_;
  const ServedFiles files_;
  ServedText text_{run_->options};
  Fence fence_;
  Sequencer sequencer_;
  StepQueue steps_;
  SpaceGuard space_;
  Uploads uploads_;
  SliceUploads slice_uploads_;
  Sessions sessions_;
  StatusBoard board_;
  // Only the sequencer's thread uses the joiner.
  RoundJoiner joiner_;
  std::optional<JournalKeeper> keeper_;  // Absent unless the run is in a store.
};

}  // namespace

absl::StatusOr<std::unique_ptr<Coordinator>> Coordinator::Start(
    CoordinatorOptions options) {
  if (options.store == nullptr)
    RETURN_IF_ERROR(CheckIsLocal(options.fs, options.state_dir, kNameTheStore));
  auto run = std::make_unique<RunContext>(std::move(options));
  FileSystem* const fs = run->options.fs;
  const std::string dir = run->options.state_dir;
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  RETURN_IF_ERROR(CheckMayGoOn(fs, dir));
  ASSIGN_OR_RETURN(run->lock, fs->Lock(JoinPath(dir, kLockName)));
  ASSIGN_OR_RETURN(ServedFiles files, ServedFiles::Load(*run));
  ASSIGN_OR_RETURN(Recovered recovered, Recover(*run));
  auto coordinator = std::make_unique<CoordinatorImpl>(
      std::move(run), std::move(files), recovered);
  if (recovered.edits.has_value()) {
    RETURN_IF_ERROR(coordinator->sequencer().SubmitAndWait(*recovered.edits));
  }
  const std::string& run_file = coordinator->options().settings_text;
  if (recovered.seen_run_file != run_file) {
    RETURN_IF_ERROR(
        WriteFileAtomic(fs, JoinPath(dir, kRunFileSettings), run_file));
  }
  return coordinator;
}

}  // namespace diloco
