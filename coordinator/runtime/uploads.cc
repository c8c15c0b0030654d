#include "coordinator/runtime/uploads.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "coordinator/aggregate/fold.h"
#include "coordinator/core/soft.h"

namespace diloco {
namespace {

// Another call for the same key works on it; nothing waits for that.
constexpr char kBusy[] = "another call for this update is under way: try again";

absl::Status NotOpen(const UploadKey& key) {
  return absl::AbortedError(
      absl::StrCat("no upload is open for fragment ", key.fragment, " round ",
                   key.round, " of worker ", key.worker, ": begin it again"));
}

// Returns whether the upload's round is open, and its lease dates from the
// round's start.
bool IsAwaited(const State& state, const UploadKey& key) {
  const std::optional<OpenRound>& open = state.fragments[key.fragment].open;
  return open.has_value() && open->round == key.round &&
         !open->late.contains(key.worker);
}

}  // namespace

absl::StatusOr<UploadVerdict> Uploads::Judge(const UploadKey& key,
                                             const UpdateValue& value,
                                             bool* sketch) {
  const uint32_t fragment = key.fragment;
  if (fragment >= run_.options.layout.fragments.size()) {
    return absl::InvalidArgumentError(
        absl::StrCat("fragment ", fragment, " does not exist; the run has ",
                     run_.options.layout.fragments.size()));
  }
  const int64_t elements = run_.options.layout.fragments[fragment].elements;
  ASSIGN_OR_RETURN(UploadVerdict verdict,
                   sequencer_.Ask<UploadVerdict>([&, this] {
                     *sketch = sequencer_.policy().screen_cosine > kNoCosine;
                     return JudgeUpload(sequencer_.policy(), sequencer_.state(),
                                        key.worker, fragment, key.round, value,
                                        PartFileBytes(value.codec, elements));
                   }));
  if (verdict.kind == UploadVerdict::Kind::kAccepted)
    run_.metrics.duplicates->Increment();
  return verdict;
}

void Uploads::NoteSlot(const UploadKey& key, bool admitted) {
  sequencer_.Post([this, key, admitted](bool alive) {
    if (!alive || !IsAwaited(sequencer_.state(), key)) return;
    NoteSlotRequest(sequencer_.soft(), key.fragment, key.worker, admitted,
                    sequencer_.Now());
  });
}

absl::StatusOr<BeginOutcome> Uploads::Begin(const UploadKey& key,
                                            const UpdateValue& value) {
  BeginOutcome outcome;
  const std::unique_ptr<UploadTable::Turn> turn = table_.TryTurn(key);
  if (turn == nullptr) {
    outcome.queued = true;
    outcome.reason = kBusy;
    return outcome;
  }
  bool sketch = false;
  ASSIGN_OR_RETURN(const UploadVerdict verdict, Judge(key, value, &sketch));
  outcome.kind = verdict.kind;
  outcome.reason = verdict.reason;
  if (verdict.kind == UploadVerdict::Kind::kAccepted) {
    outcome.offset = value.bytes;
    outcome.sequence = verdict.committed->sequence;
  }
  if (verdict.kind != UploadVerdict::Kind::kSend) return outcome;
  ASSIGN_OR_RETURN(
      const std::shared_ptr<ActiveUpload> upload,
      table_.Open(*turn, value,
                  {value.codec, key.fragment,
                   run_.options.layout.fragments[key.fragment].elements,
                   kMaxFoldMagnitude, &run_.options.layout, sketch}));
  NoteSlot(key, upload != nullptr);
  if (upload == nullptr) {
    outcome.queued = true;
    outcome.reason = "too many uploads at once: try again";
    return outcome;
  }
  outcome.offset = upload->offset();
  return outcome;
}

absl::StatusOr<std::shared_ptr<Coordinator::Upload>> Uploads::Open(
    const UploadKey& key) {
  std::shared_ptr<Coordinator::Upload> upload = table_.Find(key);
  if (upload == nullptr) return NotOpen(key);
  return upload;
}

absl::StatusOr<FinishOutcome> Uploads::Finish(const UploadKey& key,
                                              const Digest& digest) {
  const std::unique_ptr<UploadTable::Turn> turn = table_.TryTurn(key);
  if (turn == nullptr) return absl::UnavailableError(kBusy);
  const std::shared_ptr<ActiveUpload> upload = table_.Find(key);
  if (upload == nullptr) {
    ASSIGN_OR_RETURN(FinishOutcome outcome, Decided(key, digest));
    if (outcome.kind == UploadVerdict::Kind::kAccepted)
      run_.metrics.duplicates->Increment();
    return outcome;
  }
  if (upload->value().digest != digest) {
    return absl::AlreadyExistsError(
        absl::StrCat("round ", key.round, " of worker ", key.worker,
                     " was begun with digest ", upload->value().digest.Short(),
                     ", finish names ", digest.Short()));
  }
  const absl::StatusOr<UploadSpool::Verified> verified = upload->Finish();
  if (absl::IsInvalidArgument(verified.status())) {
    return Refuse(*turn, upload->value().digest,
                  std::string(verified.status().message()));
  }
  if (upload->sync_failed()) run_.Fatal(verified.status());
  RETURN_IF_ERROR(verified.status());
  absl::StatusOr<FinishOutcome> outcome =
      Accept(key, upload->value(), *verified, upload->age());
  table_.Remove(*turn);
  return outcome;
}

absl::StatusOr<FinishOutcome> Uploads::Accept(
    const UploadKey& key, const UpdateValue& value,
    const UploadSpool::Verified& verified, absl::Duration took) {
  sequencer_.Post([this, key, steps = value.steps](bool alive) {
    if (!alive || !IsAwaited(sequencer_.state(), key)) return;
    MeasureOverhead(sequencer_.soft(), key.fragment, key.worker, steps,
                    sequencer_.Now());
  });
  const absl::Status status = sequencer_.SubmitAndWait(UpdateVerifiedEvent{
      key.worker, key.fragment, key.round, value, verified.max_abs,
      verified.norm, absl::ToDoubleSeconds(took), verified.sketch});
  if (absl::IsFailedPrecondition(status)) {
    FinishOutcome outcome;
    outcome.kind = UploadVerdict::Kind::kLate;
    outcome.reason = std::string(status.message());
    return outcome;
  }
  // A part can be refused with its update while it is being uploaded.
  if (absl::IsInvalidArgument(status)) {
    absl::StatusOr<FinishOutcome> decided = Decided(key, value.digest);
    if (decided.ok()) return decided;
  }
  RETURN_IF_ERROR(status);
  return Decided(key, value.digest);
}

void Uploads::OnDurable(const Fact& fact) {
  if (const auto* closed = std::get_if<RoundClosed>(&fact))
    table_.CancelRound(closed->fragment, closed->round);
  if (std::holds_alternative<RunFinished>(fact)) table_.EndAlarm();
}

absl::StatusOr<FinishOutcome> Uploads::Decided(const UploadKey& key,
                                               const Digest& digest) {
  return sequencer_.Ask<FinishOutcome>([&]() -> absl::StatusOr<FinishOutcome> {
    ASSIGN_OR_RETURN(const std::optional<UploadVerdict> verdict,
                     DecidedUpload(sequencer_.state(), key.worker, key.fragment,
                                   key.round, digest));
    if (!verdict.has_value()) return NotOpen(key);
    return FinishOutcome{
        verdict->kind,
        verdict->committed.has_value() ? verdict->committed->sequence : 0,
        verdict->reason};
  });
}

// Complete or not, its content can never be used: the key is used up.
absl::StatusOr<FinishOutcome> Uploads::Refuse(const UploadTable::Turn& turn,
                                              const Digest& digest,
                                              const std::string& reason) {
  const UploadKey& key = turn.key();
  const absl::Status kept =
      run_.spools.Quarantine(key.fragment, key.round, key.worker, digest);
  if (!kept.ok()) {
    DILOCO_LOG(WARNING) << "failed to keep a rejected update worker="
                        << key.worker << " error=\"" << kept.message() << "\"";
  }
  absl::StatusOr<FinishOutcome> outcome = Reject(key, digest, reason);
  table_.Remove(turn);
  return outcome;
}

absl::StatusOr<FinishOutcome> Uploads::Reject(const UploadKey& key,
                                              const Digest& digest,
                                              const std::string& reason) {
  RETURN_IF_ERROR(sequencer_.SubmitAndWait(UpdateUnusableEvent{
      key.worker, key.fragment, key.round, digest, reason}));
  FinishOutcome outcome;
  outcome.kind = UploadVerdict::Kind::kRefused;
  outcome.reason = reason;
  return outcome;
}

}  // namespace diloco
