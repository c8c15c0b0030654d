#include "worker/runtime/delivery.h"

#include <algorithm>
#include <cmath>
#include <cstring>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/tensor/scan.h"

namespace diloco {
namespace {

std::string UpdateFile(uint32_t fragment) {
  return absl::StrCat("update-", fragment, ".part");
}

bool HasDigest(FileSystem* fs, const std::string& path, const Digest& digest) {
  const auto file = fs->OpenForRead(path);
  if (!file.ok()) return false;
  const absl::StatusOr<Digest> found = BlockDigestOfFile(**file);
  return found.ok() && *found == digest;
}

absl::StatusOr<double> NormOfFile(FileSystem* fs, const std::string& path) {
  ASSIGN_OR_RETURN(std::unique_ptr<ReadableFile> file, fs->OpenForRead(path));
  ASSIGN_OR_RETURN(const PartReader part,
                   PartReader::Open(std::move(file), path));
  ValueScan scan;
  for (int64_t i = 0; i < part.frames(); ++i)
    scan.AddEncoded(part.header().codec, part.FrameBytes(i),
                    part.FrameElements(i));
  return std::sqrt(scan.sum_squares());
}

// The file of an update that is gone: enough to ask what became of it, which
// takes none of its bytes.
class LostFile final : public ReadableFile {
 public:
  explicit LostFile(absl::Status why) : why_(std::move(why)) {}
  absl::Status ReadAt(uint64_t, absl::Span<char>) const override {
    return why_;
  }
  absl::StatusOr<uint64_t> Size() const override { return why_; }
  absl::StatusOr<absl::Span<const char>> Map() override { return why_; }

 private:
  const absl::Status why_;
};

std::unique_ptr<ReadableFile> OpenUpdate(FileSystem* fs,
                                         const std::string& path,
                                         uint64_t round) {
  absl::StatusOr<std::unique_ptr<ReadableFile>> file = fs->OpenForRead(path);
  if (file.ok()) return *std::move(file);
  return std::make_unique<LostFile>(absl::DataLossError(absl::StrCat(
      "the update of round ", round,
      " is wanted but cannot be read: ", file.status().message())));
}

bool IsDeliveredIn(const HeldFragment& held, uint64_t round) {
  return held.delivered() && held.window.round == round;
}

}  // namespace

void Outbox::Reset() {
  copies_ = std::vector<Copy>(s_.layout.fragments.size());
  if (s_.trainer == nullptr) return;
  for (uint32_t i = 0; i < s_.trainer->layout().fragments.size(); ++i) {
    s_.trainer->SettleResidual(i, Trainer::Fate::kClear);
  }
}

absl::Status Outbox::ReturnResidual(uint32_t fragment) {
  const RunSettings& settings = s_.joined.settings;
  const float kept = TraitsOf(settings.codec_up).error_decay;
  // Mixing keeps a share of the local values too, so the residual would grow.
  if (kept == 1 || settings.mix > 0) return absl::OkStatus();
  return s_.trainer->ReturnResidual(fragment, kept,
                                    s_.options.residual_returned);
}

Rounding Outbox::RoundingOf(uint32_t fragment, uint64_t round) const {
  const RunSettings& settings = s_.joined.settings;
  Rounding rounding;
  rounding.stochastic = settings.stochastic_rounding;
  // Another one for each update, and the same when it is encoded again.
  std::string key =
      absl::StrCat(settings.seed, " ", s_.options.worker, " ", round);
  if (fragment > 0) absl::StrAppend(&key, " ", fragment);
  const Digest digest = Sha256(key);
  std::memcpy(&rounding.seed, digest.bytes.data(), sizeof(rounding.seed));
  return rounding;
}

void Outbox::SettleResidual(uint32_t fragment, ResidualFate fate) {
  switch (fate) {
    case ResidualFate::kUnchanged:
      return;
    case ResidualFate::kCommit:
      return s_.trainer->SettleResidual(fragment, Trainer::Fate::kAccepted);
    case ResidualFate::kRollBack:
      return s_.trainer->SettleResidual(fragment, Trainer::Fate::kNotCounted);
    case ResidualFate::kClear:
      return s_.trainer->SettleResidual(fragment, Trainer::Fate::kClear);
  }
}

void Outbox::ForgetSpooled(uint32_t fragment) {
  Copy& copy = copies_[fragment];
  // If its file was not finished, nothing was sent.
  s_.trainer->SettleResidual(fragment, copy.spooled.has_value()
                                           ? Trainer::Fate::kLost
                                           : Trainer::Fate::kNotCounted);
  copy.spooled.reset();
  copy.awaits_checkpoint = false;
}

absl::Status Outbox::StartSpooling(const LeaseView& lease, uint64_t data_end) {
  Copy& copy = copies_[lease.fragment];
  const Window& window = s_.local.fragments[lease.fragment].window;
  const Window& ahead = s_.local.fragments[lease.fragment].ahead;
  SpooledUpdate spooled;
  spooled.file = UpdateFile(lease.fragment);
  spooled.round = lease.round;
  spooled.value.base_version = *s_.local.fragments[lease.fragment].version;
  spooled.value.base_digest = *s_.digests[lease.fragment];
  spooled.value.codec = s_.joined.settings.UpCodec(lease.fragment);
  spooled.value.tokens = window.tokens;
  spooled.value.steps = window.steps;
  spooled.value.loss =
      window.losses == 0 ? 0
                         : window.loss_sum / static_cast<double>(window.losses);
  spooled.value.lr_sum = window.lr_sum;
  spooled.value.grad_norm = window.grad_norm_sum / std::max(1u, window.steps);
  spooled.value.data_end = data_end - ahead.tokens;
  spooled.value.steps_ahead = ahead.steps;
  spooled.value.stretches = s_.local.fragments[lease.fragment].stretches;
  // Without overlap no step is trained meanwhile, so a copy would gain nothing.
  const RunSettings& settings = s_.joined.settings;
  const bool leased_overlap = window.overlap > 0;
  // MaySendAgain has found the file damaged, and has left the part taken.
  const bool again =
      s_.local.fragments[lease.fragment].state == SyncState::kTaken;
  // A flattened update would be a second copy beside the one that is kept.
  RoundMachine taken = s_.machine;
  const Trainer::TakeOptions take = {
      .copy = settings.overlap > 0 || (leased_overlap && !settings.flatten),
      .flatten = settings.flatten,
      .keep = taken.Taken(lease, s_.Rules()),
      .feedback = settings.error_feedback ? Trainer::Feedback::kOn
                                          : Trainer::Feedback::kOff,
      .again = again};
  // It overwrites the update before it, whose pages are still cached. It is
  // opened first, because only encoding releases what has been taken.
  ASSIGN_OR_RETURN(
      std::shared_ptr<WritableFile> opened,
      s_.options.fs->OpenForWrite(JoinPath(s_.options.scratch, spooled.file)));
  if (s_.options.before_take)
    RETURN_IF_ERROR(
        s_.options.before_take(settings, *s_.trainer, lease.fragment));
  ASSIGN_OR_RETURN(const Trainer::Ticket ticket,
                   s_.trainer->Take(lease.fragment, take));
  s_.machine = taken;
  if (again) spooled = std::exchange(copy.spooled, std::nullopt).value();
  spooled.value.bytes = PartFileBytes(
      spooled.value.codec, s_.layout.fragments[lease.fragment].elements);
  // Only a checkpoint brings an update back after a crash, so without one its
  // file need not be durable.
  const bool durable = s_.options.checkpoint_with_update;
  const Trainer::FileOptions encoding = {
      spooled.value.codec, RoundingOf(lease.fragment, lease.round), durable};
  const auto record = durable ? nullptr : durability_.record(lease.fragment);
  auto spool = [this, ticket, encoding, opened = std::move(opened), durable,
                record, spooled]() mutable -> absl::StatusOr<SpooledUpdate> {
    const std::shared_ptr<WritableFile> file = std::move(opened);
    ASSIGN_OR_RETURN(spooled.value.digest,
                     s_.trainer->WriteUpdate(ticket, encoding, *file));
    RETURN_IF_ERROR(file->Truncate(spooled.value.bytes));
    RETURN_IF_ERROR(durable ? file->Sync() : record());
    return spooled;
  };
  // Only the training thread can write the checkpoint that a durable update
  // needs. If it took a step first, the upload would be a whole step late.
  const bool beside = take.copy && !durable;
  copy.spooling = std::make_shared<Job<absl::StatusOr<SpooledUpdate>>>(
      beside ? s_.JobThreads() : nullptr, std::move(spool),
      [this] { s_.link->Wake(); });
  if (beside) StartSending(lease.fragment);
  return absl::OkStatus();
}

bool Outbox::MaySendAgain(const LeaseView& lease) {
  const std::optional<SpooledUpdate>& spooled = copies_[lease.fragment].spooled;
  const SyncState state = s_.local.fragments[lease.fragment].state;
  if (state == SyncState::kTraining || state == SyncState::kDue) return false;
  s_.machine.Taken(lease, s_.Rules());
  // The file lay on the disk meanwhile; the checkpoint beside it has what it
  // was made from.
  const std::string path = JoinPath(s_.options.scratch, spooled->file);
  if (HasDigest(s_.options.fs, path, spooled->value.digest)) return true;
  DILOCO_LOG(WARNING) << "the update on disk is damaged and is encoded again"
                      << " round=" << lease.round
                      << " worker=" << s_.options.worker << " file=" << path;
  // The coordinator may hold a part to the digest that was offered, so the
  // steps since its take must stay out of it.
  if (s_.joined.settings.whole_rounds && s_.trainer->HasKept(lease.fragment) &&
      s_.local.fragments[lease.fragment].ahead.steps > 0)
    return false;
  copies_[lease.fragment].spooled.reset();
  s_.machine.WriteFailed(lease.fragment);
  return false;
}

void Outbox::TimeTake(const LeaseView& lease, Instant now) {
  AgentSession::Sync& sync = s_.sync;
  if (lease.fragment == 0) {
    sync = {lease.round, now};
  } else if (std::ranges::count(s_.local.fragments, FragmentJob::kUpload,
                                &HeldFragment::job) == 0 &&
             sync.last_upload > sync.began) {
    // A link that waits for a part's turn is not slow. If that time counted, a
    // long overlap would ask for a longer one.
    sync.idle += now - sync.last_upload;
  }
}

absl::Status Outbox::Submit(const LeaseView& lease, uint64_t data_end) {
  Copy& copy = copies_[lease.fragment];
  if (MaySendAgain(lease)) {
    copy.hand_in_begin = Instant();
    StartSending(lease.fragment);
  } else {
    copy.hand_in_begin = s_.options.clock->Now();
    TimeTake(lease, copy.hand_in_begin);
    RETURN_IF_ERROR(StartSpooling(lease, data_end));
  }
  RETURN_IF_ERROR(CollectHandIn(lease.fragment));
  if (busy(lease.fragment)) return absl::OkStatus();
  const std::optional<RunView> view = s_.link->view();
  const bool closed = !s_.local.fragments[lease.fragment].delivered();
  for (const LeaseView& seen : view->leases) {
    if (!closed || seen.fragment != lease.fragment ||
        seen.round != lease.round) {
      continue;
    }
    // What follows the round comes with the next view.
    s_.link->WaitForChange(view->revision, absl::Seconds(5));
  }
  return absl::OkStatus();
}

void Outbox::StartSending(uint32_t fragment) {
  Copy& copy = copies_[fragment];
  // Nobody wants it any more once the round's result is there.
  const uint64_t base = s_.local.fragments[fragment].window.base_version;
  std::function<Sent()> send = [this, fragment, base,
                                offers = s_.joined.settings.whole_rounds,
                                spooled = copy.spooled,
                                spooling = copy.spooling] {
    const absl::StatusOr<SpooledUpdate> update =
        spooling != nullptr ? spooling->Await() : *spooled;
    if (offers && update.ok()) {
      // Without an offer, the round merely waits for all parts to arrive.
      const auto norm =
          NormOfFile(s_.options.fs, JoinPath(s_.options.scratch, update->file));
      if (norm.ok())
        s_.link->AddToOffer(update->round, fragment,
                            {update->value.digest, *norm});
    }
    Sent sent = update.ok() ? Upload(fragment, *update, base)
                            : Sent{update.status(), {}};
    // Settle would ask about the parts of a closed round one after another.
    if (offers && update.ok() && absl::IsCancelled(sent.outcome.status()))
      sent.outcome = Upload(fragment, *update, UINT64_MAX).outcome;
    return sent;
  };
  s_.Report("uploading");
  copy.sending = std::make_unique<Job<Sent>>(s_.JobThreads(), std::move(send),
                                             [this] { s_.link->Wake(); });
}

absl::Status Outbox::CollectHandIn(uint32_t fragment) {
  Copy& copy = copies_[fragment];
  if (copy.spooling != nullptr && copy.spooling->ready()) {
    absl::StatusOr<SpooledUpdate> spooled = copy.spooling->Take();
    copy.spooling.reset();
    if (!spooled.ok()) {
      copy.sending.reset();
      s_.machine.WriteFailed(fragment);
      return spooled.status();
    }
    copy.spooled = *std::move(spooled);
    s_.progress.encode_seconds =
        s_.PhaseSeconds(encode_seconds_, fragment,
                        s_.options.clock->Now() - copy.hand_in_begin);
    if (s_.options.checkpoint_with_update) {
      copy.awaits_checkpoint = s_.Pipelined();
      if (copy.awaits_checkpoint) return absl::OkStatus();
      RETURN_IF_ERROR(durability_.checkpoint(copy.spooled->value.bytes));
    }
    if (copy.sending == nullptr) StartSending(fragment);
  }
  if (copy.spooling == nullptr && copy.sending != nullptr &&
      copy.sending->ready()) {
    const Sent sent = copy.sending->Take();
    copy.sending.reset();
    s_.CountJob(sent.taken);
    s_.sync.last_upload = std::max(s_.sync.last_upload, sent.ended);
    return TakeOverOutcome(fragment, sent);
  }
  return absl::OkStatus();
}

void Outbox::FollowVerdicts(const RunView& view) {
  for (const WithdrawnPart& part : view.withdrawn) {
    const uint32_t i = part.fragment;
    if (i < copies_.size() && copies_[i].spooled.has_value() &&
        IsDeliveredIn(s_.local.fragments[i], part.round)) {
      SettleResidual(
          i, s_.machine.Withdrawn(i, copies_[i].spooled->value.stretches));
    }
  }
  for (uint32_t i = 0; i < copies_.size(); ++i) {
    const HeldFragment& held = s_.local.fragments[i];
    // A part that awaits its turn has the refused steps too.
    if ((held.delivered() || held.state == SyncState::kDue) &&
        held.window.round == view.refused_round)
      SettleResidual(i, s_.machine.Refused(i));
  }
}

absl::Status Outbox::SendCheckpointed() {
  std::vector<uint32_t> waiting;
  uint64_t bytes = 0;
  for (uint32_t i = 0; i < copies_.size(); ++i) {
    if (!copies_[i].awaits_checkpoint) continue;
    waiting.push_back(i);
    bytes += copies_[i].spooled->value.bytes;
  }
  if (!waiting.empty()) RETURN_IF_ERROR(durability_.checkpoint(bytes));
  for (const uint32_t fragment : waiting) {
    copies_[fragment].awaits_checkpoint = false;
    StartSending(fragment);
  }
  return absl::OkStatus();
}

void Outbox::EndJobs(uint32_t fragment) {
  Copy& copy = copies_[fragment];
  if (copy.spooling != nullptr && copy.sending != nullptr) {
    copy.spooling->Wait();
    s_.trainer->SettleResidual(fragment, Trainer::Fate::kLost);
  }
  if (std::exchange(copy.spooling, nullptr)) s_.machine.WriteFailed(fragment);
  copy.sending.reset();
}

// Whether the update of a round that is over was in it, where no answer was
// kept: it was lost on the way, or with the process that waited for it.
absl::Status Outbox::Settle(uint32_t fragment) {
  const std::optional<SpooledUpdate>& spooled = copies_[fragment].spooled;
  const SyncState state = s_.local.fragments[fragment].state;
  if (state != SyncState::kTaken &&
      (state != SyncState::kLate || s_.joined.settings.whole_rounds)) {
    return absl::OkStatus();
  }
  s_.Report("uploading");
  const Sent sent = Upload(fragment, *spooled, ~0ull);
  s_.progress.transfer_seconds += absl::ToDoubleSeconds(sent.taken);
  return TakeOverOutcome(fragment, sent);
}

Outbox::Sent Outbox::Upload(uint32_t fragment, const SpooledUpdate& spooled,
                            uint64_t guard_version) const {
  const std::unique_ptr<ReadableFile> file = OpenUpdate(
      s_.options.fs, JoinPath(s_.options.scratch, spooled.file), spooled.round);
  const UpdateOffer offer = {spooled.value, fragment, spooled.round};
  const Link::Transfer transfer(s_.link.get(), Link::Transfer::Kind::kUpload,
                                fragment, guard_version);
  // This update may close the round, which abandons an incomplete evaluation.
  s_.link->AwaitEvalReports(transfer);
  const Instant begin = s_.options.clock->Now();
  absl::StatusOr<UploadOutcome> outcome =
      s_.options.port->Upload(offer, *file, transfer.cancel());
  const Instant end = s_.options.clock->Now();
  return {std::move(outcome), end - begin, end};
}

absl::Status Outbox::TakeOverOutcome(uint32_t fragment, const Sent& sent) {
  Copy& copy = copies_[fragment];
  const SpooledUpdate& spooled = *copy.spooled;
  // Cancelled: the round moved on, or this agent is to end. The loop sees
  // which, and asks once more what became of the update before its work is
  // carried on.
  RETURN_IF_ERROR(sent.outcome.status());
  const UploadOutcome& outcome = *sent.outcome;
  switch (outcome.kind) {
    case UploadOutcome::Kind::kAccepted:
      SettleResidual(fragment,
                     s_.machine.Accepted(fragment, spooled.value.stretches));
      if (s_.Reports(fragment)) s_.metrics.rounds->Increment();
      break;
    case UploadOutcome::Kind::kRefused:
      // The parts of an update share one refusal.
      if (const std::pair refusal(spooled.round, outcome.reason);
          std::exchange(logged_refusal_, refusal) != refusal) {
        DILOCO_LOG(ERROR) << "the update was refused and does not count round="
                          << spooled.round << " worker=" << s_.options.worker
                          << " reason=\"" << outcome.reason << "\"";
      }
      SettleResidual(fragment, s_.machine.Refused(fragment));
      break;
    case UploadOutcome::Kind::kLate:
      SettleResidual(fragment, s_.machine.Late(fragment));
      if (!s_.Reports(fragment)) break;
      DILOCO_LOG(WARNING) << "the update arrived after its round closed round="
                          << spooled.round << " worker=" << s_.options.worker
                          << " reason=\"" << outcome.reason << "\"";
      break;
  }
  if (copy.hand_in_begin != Instant()) {
    hand_in_seconds_ =
        absl::ToDoubleSeconds(s_.options.clock->Now() - copy.hand_in_begin);
  }
  return absl::OkStatus();
}

void Outbox::FinishSpooling() {
  for (size_t i = 0; i < copies_.size(); ++i) {
    Copy& copy = copies_[i];
    if (copy.spooling == nullptr) continue;
    absl::StatusOr<SpooledUpdate> spooled = copy.spooling->Take();
    copy.spooling.reset();
    if (spooled.ok()) {
      copy.spooled = *std::move(spooled);
    } else {
      s_.machine.WriteFailed(i);
    }
  }
}

bool Outbox::spooling() const {
  return std::any_of(copies_.begin(), copies_.end(),
                     [](const Copy& copy) { return copy.spooling != nullptr; });
}

}  // namespace diloco
