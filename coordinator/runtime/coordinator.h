// The running coordinator without its network: recovery, sequencer, uploads,
// fold, evaluation, events. The gRPC services call it; tests and the in-memory
// port call it directly.
//
//   ASSIGN_OR_RETURN(auto coordinator, Coordinator::Start(std::move(options)));
//   coordinator->Watch(session, fencing, known, absl::Seconds(20), reply);
//   coordinator->Stop();
//
// Thread-safe. Calls with a `Done` return at once; the callback runs on the
// sequencer's thread after everything it tells is durable, and must not block.
// Calls marked "blocks" do disk work or wait for the sequencer: run them on an
// executor, never in a gRPC reaction.
#ifndef COORDINATOR_RUNTIME_COORDINATOR_H_
#define COORDINATOR_RUNTIME_COORDINATOR_H_

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/time/time.h"
#include "common/base/clock.h"
#include "common/base/fencing.h"
#include "common/base/random_source.h"
#include "common/base/threads.h"
#include "common/bucket/slice_transfer.h"
#include "common/bucket/store_trial.h"
#include "common/config/run_settings.h"
#include "common/io/file_system.h"
#include "common/metrics/metrics.h"
#include "common/model/trained_as.h"
#include "common/protocol/join.h"
#include "common/protocol/progress_report.h"
#include "common/protocol/run_view.h"
#include "common/protocol/text_range.h"
#include "common/tensor/layout.h"
#include "coordinator/core/data_balance.h"
#include "coordinator/core/machine.h"
#include "coordinator/runtime/health.h"
#include "coordinator/runtime/settings.h"
#include "coordinator/store/journal.h"
#include "coordinator/store/version_store.h"
#include "coordinator/versions/version_facts.h"

namespace diloco {

class Leadership;
struct RunText;
class TaskQueue;

template <typename T>
using Done = std::function<void(absl::StatusOr<T>)>;

struct ResolveOutcome {
  Fencing fencing;
  uint64_t version = 0;
  std::vector<VersionStore::Step> steps;
};

struct BeginOutcome {
  UploadVerdict::Kind kind = UploadVerdict::Kind::kSend;
  bool queued = false;  // Too many uploads at once: ask again.
  uint64_t offset = 0;
  uint64_t sequence = 0;  // Of the receipt when accepted.
  std::string reason;
};

struct SlicesOutcome {
  // With kSend and nothing wanted, the caller is to report its digests.
  UploadVerdict::Kind kind = UploadVerdict::Kind::kSend;
  std::string reason = "";
  bool queued = false;  // The slices are being validated: ask again.
  std::vector<WantedSlice> wanted = {};
};

struct FinishOutcome {
  UploadVerdict::Kind kind = UploadVerdict::Kind::kAccepted;
  uint64_t sequence = 0;
  std::string reason;
};

struct WorkerReport {
  std::string name;
  std::string membership;  // active, suspect, lost, left, refused, evicted.
  std::string refusal;
  bool draining = false;
  std::string peer;
  absl::Duration since_heard;
  uint64_t rounds_folded = 0;
  uint64_t tokens_folded = 0;
  ProgressReport progress;
  bool leased = false;
  bool delivered = false;
  double upload_seconds = 0;  // Of its last update; 0: not measured yet.
  std::optional<SiteLosses> validation = {};
};

struct StatusReport {
  Fencing fencing;
  std::string run;
  RunPhase phase = RunPhase::kWaiting;
  std::string phase_reason;
  uint64_t folded_tokens = 0;
  uint64_t train_tokens = 0;
  uint64_t batch_tokens = 0;
  int64_t parameters = 0;
  struct Fragment {
    uint64_t open_round = 0;
    uint64_t version = 0;
    Digest digest;
    absl::Duration open_for;
    absl::Duration deadline;
    uint32_t leased = 0;
    uint32_t delivered = 0;
    bool folding = false;
    std::string opened_because;
    std::vector<std::string> late;  // With leases that are not waited for.
    // The workers that the round waits for, and the steps of their leases.
    std::vector<std::pair<std::string, uint32_t>> awaited = {};
    uint64_t due_step = 0;  // The open round with the lowest closes next.
  };
  std::vector<Fragment> fragments;
  std::vector<WorkerReport> workers;
  std::optional<EvalResult> eval;
  double bytes_per_token = 0;  // Of the evaluation shard; 0: unknown.
  uint64_t bulk_bytes_received = 0;
  uint64_t bulk_bytes_sent = 0;
  absl::Duration uptime;
  uint64_t last_sequence = 0;
  std::string not_ready;  // Empty: ready.
  // That others leave free on the disk of the state directory: for the next
  // round's files, and what keep.free_space says.
  uint64_t reserved_bytes = 0;
  Digest settings_digest;
  uint64_t settings_revision = 0;  // 0: as the run was created.
  struct Data {
    DataBalance balance;
    DataReach reach;
    uint32_t files = 0;
    uint32_t window_tokens = 0;
  };
  std::vector<HealthFinding> health;  // Empty: healthy.
  std::optional<Data> data;           // Where the coordinator leases it.
  bool whole_rounds = false;          // This is as in Policy.
  std::vector<std::string> idle_guards = {};  // See idle_guards.h.
  std::optional<Schedule> schedule = {};
  SourceTokens sources = {};
  ModelVersion newest = {};  // As in State.
  double kept_share = 0;     // See WaitingWatch.
  double seconds_left = 0;   // 0 if that is not known.
  uint32_t interval = 0;
  std::string interval_reason = {};  // Empty unless the interval is `auto`.
  std::optional<LossSummary> losses = {};
};

// Values for keys, or the start of the decay.
struct SettingsChange {
  SettingValues values;
  uint64_t decay_tokens = 0;  // 0: none.
  std::string by;
  std::string reason;
  NewSchedule schedule = NewSchedule::kIfNeeded;
  bool dry_run = false;  // Nothing is changed.
};

struct SettingsOutcome : SettingsChanged {
  std::optional<ScheduleChange> schedule = {};  // It is absent if unchanged.
  std::string warning = "";                     // See MinUpdatesWarning.
};

struct KeepRequest {
  enum Action { kPin, kUnpin, kForgetLost };
  Action action = kPin;
  ModelName name = {};
  std::string reason = "";
};

struct SettingsReport {
  Fencing fencing;
  uint64_t revision = 0;
  SettingValues in_force;
  SettingValues accepted;  // From the next round on.
};

struct EventReport {
  uint64_t sequence = 0;
  std::optional<absl::Time> wall_time;  // Absent: before this start.
  Fact fact;
  // After versions and evaluations. Before this start: what the journal tells.
  std::optional<StatusReport> status;
};

struct EventsOutcome {
  Fencing fencing;
  std::vector<EventReport> events;
  uint64_t oldest_sequence = 0;
};

struct ServedFile {
  std::string path;
  uint64_t bytes = 0;
};

// A file that was resolved or read stays so long for its reader, whose
// connection may have broken.
inline constexpr absl::Duration kReaderPin = absl::Minutes(10);

struct CoordinatorOptions {
  // Behaviour.
  std::string run;
  Policy policy;
  RunSettings settings;
  Digest settings_digest;
  std::string settings_text;  // What the digest is of.
  SettingsSource changes;     // How all of the above may change.
  bool accept_edits = false;  // Take over what was edited in the run file.
  Layout layout;
  std::string state_dir;
  uint64_t image_every = 8;  // Versions between images.
  // From this size, a fragment's snapshot is written after its version is
  // published. A smaller one is not worth the extra journal record.
  uint64_t deferred_snapshot_bytes = 16 << 20;
  bool spread_snapshots = false;  // See SnapshotTurns.
  int keep_images = 5;
  uint64_t keep_every = 50;  // See KeepEvery in model_keeper.h; 0: none.
  bool keep_in_rounds = false;
  // With less left on the disk no round opens, and Pruner::MakeRoom deletes.
  uint64_t keep_free_bytes = 0;
  uint64_t block_bytes = 0;  // What a file may take on disk beyond its size.

  std::function<absl::Time()> certificate_expires = absl::InfiniteFuture;
  uint64_t journal_segment_bytes = Journal::kSegmentBytes;
  int max_parallel_uploads = 8;
  // Fills theta(0) from element `first` on; called only for a new run.
  std::function<absl::Status(int64_t first, absl::Span<float>)> initial_theta;
  // Evaluation shard (uint16 ids), empty: no evaluation.
  std::string eval_shard;
  std::shared_ptr<const std::string> eval_content;  // Instead of that file.
  std::shared_ptr<const RunText> text;              // Null without data.text.
  // Each of policy.eval_sets has the path of the run's copy, which may be made
  // after the start, and that of the original.
  std::map<std::string, std::pair<std::string, std::string>> eval_set_paths;
  double bytes_per_token = 0;
  // Files that exports carry, e.g. the tokenizer's: name, path.
  std::vector<std::pair<std::string, std::string>> tokenizer_files;
  std::string model_json;  // Hugging Face config.json for exports.
  TrainedAs trained;
  std::string frozen_json;   // For CheckFrozenTensors; may be empty.
  std::string plan_json;     // For the sites of diloco.sft; may be empty.
  std::string trainer_json;  // For those of the trainer `transformers`.
  // If set, only a boot nonce made with this key proves a later coordinator.
  std::string fencing_key;

  // Environment.
  // Null for a local run. Otherwise it leads the run, `state_dir` is its
  // mirror, and it outlives the coordinator.
  Leadership* store = nullptr;
  FileSystem* fs = FileSystem::Posix();
  Clock* clock = Clock::Real();
  Threads* threads = Threads::Real();
  RandomSource random_bytes = RandomBytes;
  MetricsRegistry* metrics = nullptr;  // Not owned; required.
  // Told when the process must not go on; does not return, except in tests.
  // Default: exit at once, without destructors.
  std::function<void(const absl::Status&)> on_fatal;
  // Called again and again while a start waits for disk space, with what is
  // full; returns after a while, false to give up. Null: it gives up at once.
  std::function<bool(const std::string& why)> wait_for_space;
  // Told once, on any thread, when a caller knows of a later coordinator of the
  // same lineage. The state directory is marked by then; the process must end.
  std::function<void()> on_superseded;
  // Answers Admin.GetReport, on any thread. Null: the call is unimplemented.
  std::function<absl::StatusOr<std::string>()> report_json;
  std::function<double()> seconds_left = [] { return 0.0; };  // For the status.
  // The workers' share of time in steps, or NaN. Admin.GetStatus reports no
  // larger a share in kept steps.
  std::function<double()> utilisation = [] { return 1.0; };
};

class Coordinator {
 public:
  // Takes the lock, recovers or creates the run, journals the new epoch and
  // starts the sequencer. Errors name file and cause.
  static absl::StatusOr<std::unique_ptr<Coordinator>> Start(
      CoordinatorOptions options);
  virtual ~Coordinator() = default;

  // Control plane. `fencing` is what the caller believes; a newer epoch or
  // another lineage than ours is FAILED_PRECONDITION. The former ends this
  // coordinator (on_superseded): two of one state directory are alive.
  virtual void Join(JoinEvent event, Fencing last_seen,
                    std::optional<Digest> settings_digest,
                    Done<JoinReply> done) = 0;
  virtual void Watch(std::string session, Fencing fencing,
                     uint64_t known_revision, absl::Duration max_wait,
                     Done<RunView> done) = 0;
  virtual void Beat(std::string session, Fencing fencing,
                    ProgressReport progress, Done<uint64_t> done) = 0;
  virtual void Resolve(std::string session, Fencing fencing, uint32_t fragment,
                       std::optional<uint64_t> have,
                       Done<ResolveOutcome> done) = 0;
  virtual void ReportEval(std::string session, Fencing fencing,
                          EvalReportEvent report,
                          std::function<void(absl::Status)> done) = 0;
  virtual void Leave(std::string session, Fencing fencing, std::string reason,
                     std::function<void(absl::Status)> done) = 0;

  // Bulk plane; all block.
  virtual absl::StatusOr<BeginOutcome> BeginUpload(
      const std::string& session, const Fencing& fencing, uint32_t fragment,
      uint64_t round, const UpdateValue& value) = 0;
  // The worker's open upload under the key; refers to it in Write calls.
  class Upload {
   public:
    virtual ~Upload() = default;
    virtual uint64_t offset() const = 0;
    // As UploadSpool::Write, but UNAVAILABLE when the file failed, and
    // CANCELLED once the round does not want it or the worker began another:
    // begin again.
    virtual absl::Status Write(uint64_t offset, absl::string_view bytes) = 0;
  };
  virtual absl::StatusOr<std::shared_ptr<Upload>> OpenUpload(
      const std::string& session, const Fencing& fencing, uint32_t fragment,
      uint64_t round) = 0;
  // After success every repeat gets the stored receipt.
  virtual absl::StatusOr<FinishOutcome> FinishUpload(const std::string& session,
                                                     const Fencing& fencing,
                                                     uint32_t fragment,
                                                     uint64_t round,
                                                     const Digest& digest) = 0;
  // A run in a store has these two instead of the calls above. Only its inputs,
  // for which LocateFile lists no slices, are left to FindFile.
  virtual absl::StatusOr<SlicesOutcome> SendSlices(
      const std::string& session, const Fencing& fencing, uint32_t fragment,
      uint64_t round, const UpdateValue& value, const SliceReport& report) = 0;
  // `reader` is a session, or empty for an export. A `first` beyond the last
  // slice only tells that the download is still running. UNAVAILABLE while the
  // slice that a reader asks for again is being checked or repaired.
  virtual absl::StatusOr<LocatedFile> LocateFile(const std::string& reader,
                                                 const Digest& digest,
                                                 uint32_t first) = 0;
  // For `diloco-worker doctor`; it has no URLs without a store. Blocks.
  virtual absl::StatusOr<StoreTrial> OfferStoreTrial() = 0;
  // For aggregators; null without a store.
  virtual TaskQueue* tasks() = 0;
  // A file by digest: images, blobs, evaluation shard, tokenizer.
  virtual absl::StatusOr<ServedFile> FindFile(const Digest& digest) = 0;
  virtual absl::StatusOr<std::string> ReadText(const std::string& session,
                                               const TextRange& range) = 0;
  // What leads from nothing to a version, the newest by default, and what is to
  // be told of it, for exports. NOT_FOUND names the versions that are kept.
  virtual absl::StatusOr<VersionSource> DescribeVersion(
      std::optional<ModelName> name) = 0;
  // Tells that an export no longer needs what DescribeVersion returned.
  virtual void EndExport(const VersionSource&) {}
  // For the bulk counters.
  virtual void CountBulkBytes(uint64_t received, uint64_t sent) = 0;

  // Operators.
  virtual void GetStatus(Done<StatusReport> done) = 0;
  virtual void GetEvents(uint64_t after_sequence, absl::Duration max_wait,
                         Done<EventsOutcome> done) = 0;
  // NOT_FOUND, INVALID_ARGUMENT, FAILED_PRECONDITION: not this key, value or
  // now. ALREADY_EXISTS: it has that value.
  virtual void ChangeSettings(SettingsChange change,
                              Done<SettingsOutcome> done) = 0;
  virtual void GetSettings(Done<SettingsReport> done) = 0;
  // `done` gets what to tell the operator.
  virtual void ChangeKept(KeepRequest request, Done<std::string> done) = 0;
  // PauseEvent, StopEvent, DrainEvent or EvictEvent.
  virtual void Admin(Event event, std::function<void(absl::Status)> done) = 0;

  virtual Fencing fencing() const = 0;
  virtual const CoordinatorOptions& options() const = 0;
  // Evaluation shard and tokenizer files by digest.
  virtual std::optional<FileRef> eval_shard() const = 0;
  virtual std::vector<std::pair<std::string, FileRef>> tokenizer_files()
      const = 0;
  // Empty when ready, else why not (for /readyz).
  virtual std::string NotReady() const = 0;

  // Finishes what runs, syncs the journal, ends the threads. Pending calls get
  // UNAVAILABLE. Idempotent.
  virtual void Stop() = 0;
};

}  // namespace diloco

#endif  // COORDINATOR_RUNTIME_COORDINATOR_H_
