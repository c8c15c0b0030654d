// Lists the fields of each journal record, and implements fact_codec.h.
#include <limits>
#include <type_traits>
#include <variant>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/wire/value_fields.h"
#include "coordinator/store/fact_codec.h"
#include "coordinator/store/step_codec.h"
#include "diloco/v1/journal.pb.h"
#include "google/protobuf/io/coded_stream.h"
#include "google/protobuf/io/zero_copy_stream_impl_lite.h"

namespace diloco {

static void ToWire(Departure from, v1::DepartureKind* to) {
  *to = static_cast<v1::DepartureKind>(from);
}
static absl::Status FromWire(v1::DepartureKind from, Departure* to) {
  *to = static_cast<Departure>(from);
  if (*to >= Departure::kLeft && *to <= Departure::kReadmitted)
    return absl::OkStatus();
  return absl::DataLossError(
      absl::StrCat("departure ", static_cast<int>(from),
                   " is none of left, lost, evicted, refused, readmitted"));
}

static void ToWire(Screen from, uint32_t* to) {
  *to = static_cast<uint32_t>(from);
}
static absl::Status FromWire(uint32_t from, Screen* to) {
  *to = static_cast<Screen>(from);
  if (std::ranges::count(kScreens, *to) > 0) return absl::OkStatus();
  return absl::DataLossError(absl::StrCat("screen ", from));
}

DILOCO_FIELDS(FileRef, digest, bytes);
// A file that was not written may have no digest on disk.
static absl::Status FromWire(const v1::StoredFile& from, FileRef* to) {
  to->bytes = from.bytes();
  return from.digest().empty() ? absl::OkStatus() : DecodeFields(from, to);
}

static absl::Status FromWire(
    const google::protobuf::RepeatedPtrField<v1::SourceTokens>& from,
    SourceTokens* to) {
  for (const v1::SourceTokens& source : from)
    (*to)[source.key()] = source.value();
  return absl::OkStatus();
}

DILOCO_FIELDS(ModelVersion, version, fragments, round);
DILOCO_FIELDS(Cadence, count, in_rounds, parts);
DILOCO_FIELDS(MergeTensor, elements, embedding, buffer);
DILOCO_FIELDS(RunCreated::Fragment, digest, theta_image, momentum_image,
              tensors, momentum_length);
DILOCO_FIELDS(Lease, worker, steps, tokens, carried_tokens, progress,
              progress_step, window_steps, overlap, turn_steps);
DILOCO_FIELDS(RoundOpened::Skipped, worker, reason);
DILOCO_FIELDS(UpdateNorm, (whole, AS, norm), (per_lr, AS, norm_per_lr));
DILOCO_FIELDS(RoundMember, worker, weight, digest, tokens, (norm, FLAT),
              norm_of_all, parts);
DILOCO_FIELDS(IncompleteMember, worker, counted, parts);
DILOCO_FIELDS(DroppedFiles::Versions, first, last);
DILOCO_FIELDS(DroppedFiles, snapshots, changes);
DILOCO_FIELDS(EvalOpened::Slice, worker, first_window, windows, set, text);
DILOCO_FIELDS(RunContinued::Fragment, folded_tokens, round, undone_rounds);
DILOCO_FIELDS(RunContinued::Worker, name, evicted, rounds_folded, data_end,
              stages, files, tokens_folded);
DILOCO_FIELDS(LineageStarted::Fragment, version, digest, theta_image,
              momentum_image, folded_tokens, momentum_length, undone_rounds);
DILOCO_FIELDS(SettingsChanged::Change, key, before, after, at_once);

// Lists the members of a Fact, and names its field of v1.Record. A Fact without
// such a line does not compile.
// NOLINTBEGIN(bugprone-macro-parentheses): the arguments are types and names.
#define DILOCO_RECORD(Type, name, ...)                                    \
  DILOCO_FIELDS(Type, __VA_ARGS__);                                       \
  static void PutFact(const Type& fact, v1::Record* record) {             \
    ToWire(fact, record->mutable_##name());                               \
  }                                                                       \
  static void GetFact(const v1::Record& record, std::type_identity<Type>, \
                      Fact* fact, absl::Status* status) {                 \
    if (record.has_##name())                                              \
      *status = FromWire(record.name(), &fact->emplace<Type>());          \
  }                                                                       \
  static_assert(true, "a semicolon follows the list")
// NOLINTEND(bugprone-macro-parentheses)

DILOCO_RECORD(RunCreated, run_created, run, lineage, settings_digest,
              layout_digest, fragments, trained_files, whole_rounds, trunk);
DILOCO_RECORD(RunContinued, run_continued, run, version, fragments,
              schedule_from, progress, workers, leased, returned, same_text,
              sources);
DILOCO_RECORD(EpochStarted, epoch_started, epoch, boot_nonce, vocab,
              expected_workers, keep_every, keep_free_bytes, keep_last);
DILOCO_RECORD(WorkerJoined, worker_joined, worker, session, attempt, fresh,
              peer, previous_session, files, stage, data_digest);
DILOCO_RECORD(WorkerReturned, worker_returned, worker);
DILOCO_RECORD(WorkerDeparted, worker_departed, worker, departure, reason);
DILOCO_RECORD(DrainRequested, drain_requested, worker);
DILOCO_RECORD(RoundOpened, round_opened, fragment, round, base_version, leases,
              skipped, (deadline, AS, deadline_ms), reason, parts);
DILOCO_RECORD(RoundExtended, round_extended, fragment, round, added, reason);
DILOCO_RECORD(UpdateCommitted, update_committed, fragment, round, worker, value,
              max_abs, norm, sketch);
DILOCO_RECORD(UpdateRefused, update_refused, fragment, round, worker, digest,
              reason, screen, figure, limit);
DILOCO_RECORD(RoundClosed, round_closed, fragment, round, members, missing,
              loss, (duration, AS, duration_ms), (step, FLAT), reason, sources,
              incomplete, momentum_length);
DILOCO_RECORD(VersionPublished, version_published, fragment, round, version,
              digest, blob, theta_image, momentum_image, folded_tokens, dropped,
              model_version);
DILOCO_RECORD(EvalOpened, eval_opened, version, versions, slices);
DILOCO_RECORD(EvalReassigned, eval_reassigned, version, slice, worker, reason);
DILOCO_RECORD(EvalReported, eval_reported, version, slice, worker, loss_sum,
              tokens);
DILOCO_RECORD(EvalAbandoned, eval_abandoned, version, reason);
DILOCO_RECORD(SiteEvaluated, site_evaluated, worker, version, loss_sum, tokens);
DILOCO_RECORD(PauseChanged, pause_changed, paused, reason, guard);
DILOCO_RECORD(StopRequested, stop_requested, after_round, reason);
DILOCO_RECORD(RunFinished, run_finished, reason);
DILOCO_RECORD(LineageStarted, lineage_started, lineage, fragments,
              folded_tokens, reason, undone_sources, progress_floor, round);
DILOCO_RECORD(SettingsChanged, settings_changed, revision, changes, from_round,
              reopens, settings_digest, by, reason, restarts_schedule);
DILOCO_RECORD(LeaseAdded, lease_added, fragment, round, lease, reason);
DILOCO_RECORD(DataLeased, data_leased, worker, (grant, FLAT), window_tokens);
DILOCO_RECORD(DataReclaimed, data_reclaimed, worker);
DILOCO_RECORD(TextAssigned, text_assigned, worker, pieces);
DILOCO_RECORD(TextPrepared, text_prepared, worker, (shard, FLAT));
DILOCO_RECORD(SnapshotWritten, snapshot_written, fragment, version, theta_image,
              momentum_image);
DILOCO_RECORD(UpdatesRequested, updates_requested, fragment, round, workers);
DILOCO_RECORD(KeepChanged, keep_changed, model, added, removed, reason);
DILOCO_RECORD(UpdateWithdrawn, update_withdrawn, round, worker, reason);
#undef DILOCO_RECORD

namespace {

constexpr uint32_t kRecordFormat = 1;
constexpr uint64_t kLongestMs = std::numeric_limits<int64_t>::max() / 1'000'000;

template <typename... Kinds>
absl::Status FromRecord(const v1::Record& record,
                        std::variant<Kinds...>* fact) {
  if (record.run_created().format() > kRecordFormat) {
    return absl::FailedPreconditionError(absl::StrCat(
        "the state was written in format ", record.run_created().format(),
        " by a newer version; this one knows formats up to ", kRecordFormat,
        ": start the newer version"));
  }
  for (const uint64_t ms : {record.round_opened().deadline_ms(),
                            record.round_closed().duration_ms()}) {
    if (ms > kLongestMs)
      return absl::DataLossError(absl::StrCat("duration of ", ms, " ms"));
  }
  absl::Status status = absl::DataLossError("the record is empty");
  (GetFact(record, std::type_identity<Kinds>(), fact, &status), ...);
  return status.ok() ? status : absl::DataLossError(status.message());
}

}  // namespace

EncodedFact EncodeFact(const Fact& fact) {
  v1::Record record;
  std::visit([&](const auto& kind) { PutFact(kind, &record); }, fact);
  if (record.has_run_created())
    record.mutable_run_created()->set_format(kRecordFormat);
  EncodedFact encoded;
  encoded.type = static_cast<uint32_t>(record.fact_case());
  encoded.type |= StepFlagsOf(record);
  {
    google::protobuf::io::StringOutputStream bytes(&encoded.payload);
    google::protobuf::io::CodedOutputStream out(&bytes);
    out.SetSerializationDeterministic(true);
    DILOCO_CHECK(record.SerializeToCodedStream(&out));
  }
  return encoded;
}

absl::StatusOr<Fact> DecodeFact(uint32_t type, absl::string_view payload) {
  const std::string name = FactTypeName(type);
  if (name.empty()) {
    return absl::FailedPreconditionError(absl::StrCat(
        "record type ", type,
        " is unknown to this version: use the newer version that wrote it"));
  }
  v1::Record record;
  if (!record.ParseFromArray(payload.data(),
                             static_cast<int>(payload.size()))) {
    return absl::DataLossError(absl::StrCat(
        "a ", name, " record of ", payload.size(), " bytes cannot be parsed"));
  }
  if (static_cast<uint32_t>(record.fact_case()) != (type & ~kStepFlags)) {
    return absl::DataLossError(
        absl::StrCat("a ", name, " record has content of type ",
                     static_cast<uint32_t>(record.fact_case())));
  }
  Fact fact;
  const absl::Status status = FromRecord(record, &fact);
  if (!status.ok()) return WithContext(status, absl::StrCat(name, " record"));
  return fact;
}

std::string FactTypeName(uint32_t type) {
  if ((type & ~kStepFlags) == v1::Record::kRoundClosed ||
      type == (v1::Record::kSettingsChanged | kNamedRulesFlag)) {
    type &= ~kStepFlags;
  }
  const auto* field =
      v1::Record::descriptor()->FindFieldByNumber(static_cast<int>(type));
  return field == nullptr ? "" : std::string(field->name());
}

}  // namespace diloco
