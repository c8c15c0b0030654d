#include "worker/runtime/join.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/backoff.h"
#include "common/base/ids.h"
#include "common/base/log_output.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

constexpr absl::Duration kStopLook = absl::Milliseconds(50);
// Of the time to leave; the rest is for the last checkpoint and the farewell.
constexpr double kHandInShare = 0.8;

// What waiting may mend: nobody answers, no room in the run, or the name is
// held until the lease of the process before has run out.
bool MayJoinLater(const absl::Status& status) {
  return absl::IsUnavailable(status) || absl::IsDeadlineExceeded(status) ||
         absl::IsResourceExhausted(status) || absl::IsAlreadyExists(status);
}

}  // namespace

void RunMembership::PauseUnlessStopped(absl::Duration pause) {
  Mutex mu;
  WaitPoint never(s_.options.threads);
  MutexLock lock(&mu);
  const Instant end = s_.options.clock->Now() + pause;
  while (s_.options.clock->Now() < end && !s_.options.stop_requested()) {
    never.WaitFor(&mu, kStopLook);
  }
}

absl::StatusOr<std::unique_ptr<FileLock>> LockScratch(
    FileSystem* fs, const std::string& scratch) {
  RETURN_IF_ERROR(fs->CreateDirs(scratch));
  auto lock = fs->Lock(JoinPath(scratch, "LOCK"));
  if (!absl::IsFailedPrecondition(lock.status())) return lock;
  return WithCause(Cause::kScratchLocked,
                   absl::UnavailableError(lock.status().message()));
}

absl::Status RunMembership::OpenScratch() {
  lock_ = s_.options.scratch_lock;
  if (lock_ == nullptr) {
    ASSIGN_OR_RETURN(lock_, LockScratch(s_.options.fs, s_.options.scratch));
  }
  ASSIGN_OR_RETURN(identity_, LoadIdentity(s_.options.fs, s_.options.scratch));
  if (identity_.has_value() && identity_->worker != s_.options.worker) {
    return absl::FailedPreconditionError(
        absl::StrCat(s_.options.scratch, " belongs to worker \"",
                     identity_->worker, "\", this one is \"", s_.options.worker,
                     "\": give each worker a scratch directory of its own"));
  }
  return absl::OkStatus();
}

absl::Status RunMembership::Join(const BatchSource& data, bool fresh,
                                 uint64_t cursor) {
  JoinCall call;
  call.run = s_.options.run;
  call.worker = s_.options.worker;
  call.attempt = s_.options.random_bytes(16);
  if (identity_.has_value()) {
    call.previous_session = identity_->session;
    call.last_seen = identity_->fencing;
    call.settings_digest = identity_->settings_digest;
  }
  call.fresh = fresh;
  call.take_over = s_.options.take_over;
  call.data_tokens = data.tokens();
  call.max_token = data.max_token();
  call.data_files = data.files();
  call.sources = data.sources();
  call.data_cursor = cursor;
  call.takes_text = data.takes_text();
  call.tensors = s_.options.tensors;
  call.trainer = s_.options.trainer;
  call.data_digest = s_.options.data_digest;
  Backoff backoff;
  Instant give_up = s_.options.clock->Now() + s_.options.connect_timeout;
  absl::StatusCode told = absl::StatusCode::kOk;
  absl::StatusOr<JoinReply> reply;
  while (true) {
    reply = s_.options.port->Join(call);
    if (reply.ok()) break;
    const absl::Status& refusal = reply.status();
    if (s_.options.stop_requested()) return absl::CancelledError("stopped");
    if (absl::IsInvalidArgument(refusal)) {
      return WithContext(refusal, data.Describe());
    }
    if (CauseOf(refusal) == Cause::kStaleJoin) {
      // The reply was lost, and a rollback has ended that session.
      call.attempt = s_.options.random_bytes(16);
    } else if (!MayJoinLater(refusal)) {
      return refusal;
    }
    if (CauseOf(refusal) == Cause::kRecovering) {
      give_up = s_.options.clock->Now() + s_.options.connect_timeout;
    }
    if (s_.options.clock->Now() >= give_up) {
      if (absl::IsUnavailable(refusal) || absl::IsDeadlineExceeded(refusal)) {
        return absl::UnavailableError(absl::StrCat(
            refusal.message(), "; nobody answered for ",
            absl::FormatDuration(s_.options.connect_timeout),
            " (connect_timeout): check that the coordinator is running and "
            "reachable at that address, then start again"));
      }
      return refusal;
    }
    if (told != refusal.code()) {
      told = refusal.code();
      DILOCO_LOG(WARNING) << "cannot join yet, retrying worker="
                          << s_.options.worker << " for="
                          << absl::FormatDuration(s_.options.connect_timeout)
                          << " error=\"" << refusal.message() << "\"";
    }
    PauseUnlessStopped(backoff.Next(Draw(s_.options.random_bytes)));
  }
  if (!s_.options.lineage.empty() &&
      reply->fencing.lineage != s_.options.lineage) {
    return absl::FailedPreconditionError(absl::StrCat(
        "this worker is pinned to lineage ", ToHex(s_.options.lineage),
        ", the coordinator serves ", ToHex(reply->fencing.lineage),
        ": change `lineage` in the worker's file or its address"));
  }

  // Before the session is used for anything: a crash from here on must find it.
  WorkerIdentity identity = {s_.options.worker, reply->settings.run,
                             reply->session, reply->fencing,
                             reply->settings_digest};
  RETURN_IF_ERROR(SaveIdentity(s_.options.fs, s_.options.scratch, identity));
  // Not earlier: after a failure, the last checkpoint has the values of the
  // previous lineage, and must not be labelled with the new one.
  identity_ = std::move(identity);
  s_.joined = *std::move(reply);
  DILOCO_LOG(INFO) << "joined run=" << s_.joined.settings.run
                   << " worker=" << s_.options.worker
                   << (fresh ? " state=fresh" : " state=checkpoint")
                   << kLogDetails << "epoch=" << s_.joined.fencing.epoch
                   << " settings=" << s_.joined.settings_digest.Short();
  Link::Options link;
  link.on_news = s_.options.on_news;
  link.port = s_.options.port;
  link.clock = s_.options.clock;
  link.threads = s_.options.threads;
  link.random_bytes = s_.options.random_bytes;
  link.beat_every = s_.joined.beat_every;
  link.stop_requested = s_.options.stop_requested;
  link.give_up_after = s_.options.give_up_after;
  link.hand_in_time = kHandInShare * s_.options.drain_timeout;
  s_.link = std::make_unique<Link>(std::move(link));
  return absl::OkStatus();
}

void RunMembership::TakeOverSettings(const RunView& view) {
  if (view.settings_revision == s_.joined.settings_revision) return;
  s_.joined.settings_revision = view.settings_revision;
  s_.joined.settings = view.settings;
  const TrainSettings& train = s_.joined.settings.train;
  DILOCO_LOG(INFO) << "applied changed settings worker=" << s_.options.worker
                   << " revision=" << view.settings_revision
                   << " tokens=" << train.tokens
                   << " batch_tokens=" << train.batch_tokens
                   << " lr=" << train.lr
                   << " warmup_tokens=" << train.warmup_tokens
                   << " decay_share=" << train.decay_share
                   << " min_lr=" << train.min_lr
                   << " up=" << CodecName(s_.joined.settings.codec_up);
}

absl::Status RunMembership::Follow(const RunView& view) {
  TakeOverSettings(view);
  if (view.fencing.epoch <= s_.joined.fencing.epoch) return absl::OkStatus();
  s_.joined.fencing = identity_->fencing = view.fencing;
  return SaveIdentity(s_.options.fs, s_.options.scratch, *identity_);
}

}  // namespace diloco
