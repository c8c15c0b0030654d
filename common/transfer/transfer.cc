#include "common/transfer/transfer.h"

#include <cstring>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/protocol/pipeline.h"
#include "common/transfer/repeat_limiter.h"

namespace diloco {
namespace {

// An upload that waited longer for its slot has found the coordinator crowded.
constexpr absl::Duration kPromptAdmission = absl::Seconds(2);

}  // namespace

bool IsTransient(const absl::Status& status) {
  switch (status.code()) {
    case absl::StatusCode::kUnavailable:
    case absl::StatusCode::kDeadlineExceeded:
    case absl::StatusCode::kResourceExhausted:
    case absl::StatusCode::kCancelled:
    // A cut connection may surface as one of these.
    case absl::StatusCode::kInternal:
    case absl::StatusCode::kUnknown:
      return true;
    default:
      return false;
  }
}

Transfer::Transfer(Transport* transport, const TransferOptions& options,
                   std::string what, const char* verb, uint64_t bytes,
                   const TransferCancel& cancel)
    : transport_(transport),
      options_(options),
      what_(std::move(what)),
      cancel_(&cancel, options.shutdown),
      bytes_(bytes),
      queue_(options.queue != nullptr
                 ? options.queue
                 : &own_queue_.emplace(options.clock, options.threads)),
      place_(queue_->NewPlace(options.rank)),
      backoff_(options.backoff),
      progress_(verb, bytes, options.clock) {}

absl::Status Transfer::Cancelled() const {
  return absl::CancelledError(absl::StrCat(what_, " cancelled"));
}

absl::Status Transfer::Named(const absl::Status& status) const {
  return WithContext(status, what_);
}

absl::Status Transfer::Connect() const {
  return transport_->Connect(absl::InfiniteDuration(), cancel_);
}

absl::Status Transfer::Call(Method method,
                            const google::protobuf::Message& request,
                            google::protobuf::Message* response) const {
  TransferWatch watch(absl::InfiniteDuration(), options_.clock,
                      options_.threads, cancel_);
  absl::Status status = transport_->Call(method, request, response,
                                         options_.control_deadline, &watch);
  Count(WireBytes(request), status.ok() ? WireBytes(*response) : 0);
  return status;
}

absl::Status Transfer::AwaitTurn(size_t ahead) const {
  for (uint64_t seen = 0; queue_->WaitingBefore(place_) > ahead;) {
    if (cancelled()) return Cancelled();
    seen = queue_->AwaitChange(seen, kQueueLook);
  }
  return absl::OkStatus();
}

absl::Status Transfer::AwaitTurnToAsk() {
  if (options_.pipeline == nullptr) return absl::OkStatus();
  SetWaiting(true);
  // More calls would only lengthen the queue of a crowded coordinator.
  RETURN_IF_ERROR(AwaitTurn(options_.pipeline->admitted_promptly
                                ? MostUploadsAhead(bytes_)
                                : kUploadsAhead));
  asked_at_ = options_.clock->Now();
  return absl::OkStatus();
}

absl::Status Transfer::AwaitTurnToSend() {
  if (options_.pipeline == nullptr) return absl::OkStatus();
  options_.pipeline->admitted_promptly =
      options_.clock->Now() - asked_at_ < kPromptAdmission;
  RETURN_IF_ERROR(AwaitTurn(0));
  NoteStart();
  return absl::OkStatus();
}

void Transfer::NoteStart() {
  if (!std::exchange(started_, true) && options_.use != nullptr)
    options_.use->start = options_.clock->Now();
}

std::optional<LinkQueue::Grant> Transfer::TryGrant(uint64_t bytes,
                                                   absl::Duration* wait) {
  const auto grant = queue_->TryGrant(place_, bytes, wait);
  if (!grant.has_value()) return grant;
  NoteStart();
  if (options_.use != nullptr) options_.use->lanes.set(grant->lane);
  return grant;
}

TransferWatch Transfer::WatchStreams(bool impatient) const {
  return {options_.progress_limit, options_.clock, options_.threads, cancel_,
          impatient ? transport_->DoubtedFromNow() : nullptr};
}

void Transfer::Count(uint64_t sent, uint64_t received) const {
  if (options_.traffic == nullptr) return;
  options_.traffic->AddSent(sent);
  options_.traffic->AddReceived(received);
}

void Transfer::ShowProgress(uint64_t bytes) {
  if (options_.show_progress) progress_.Update(bytes);
}

absl::Status Transfer::Pause(absl::Duration time) const {
  return PauseUnlessCancelled(time, options_.threads, cancel_)
             ? absl::OkStatus()
             : Cancelled();
}

absl::Status Transfer::PauseAfter(const absl::Status& failure) {
  if (cancelled()) return Cancelled();
  const absl::Duration pause = backoff_.Next(Draw());
  const std::string when = absl::StrCat(
      " peer=", options_.peer, " retry_in=",
      absl::FormatDuration(absl::Trunc(pause, absl::Milliseconds(1))));
  if (absl::IsResourceExhausted(failure)) {
    // The transfer's turn will come, so nothing has gone wrong.
    DILOCO_LOG(DEBUG) << what_ << " is queued" << when << " cause=\""
                      << failure.message() << "\"";
    return Pause(pause);
  }
  static auto* const limiter = new RepeatLimiter;
  const std::string line = absl::StrCat(what_, " interrupted", when,
                                        " cause=\"", failure.ToString(), "\"");
  if (const std::optional<uint64_t> repeats =
          limiter->Admit(absl::StrCat(options_.peer, " ", failure.code()),
                         options_.clock->Now())) {
    DILOCO_LOG(WARNING) << line
                        << (*repeats > 0 ? absl::StrCat(" repeats=", *repeats)
                                         : "");
  } else {
    DILOCO_LOG(DEBUG) << line;
  }
  return Pause(pause);
}

double Transfer::Draw() const {
  if (options_.draw) return options_.draw();
  const std::string bytes = RandomBytes(sizeof(uint32_t));
  uint32_t bits = 0;
  std::memcpy(&bits, bytes.data(), sizeof(bits));
  return bits / 4294967296.0;
}

}  // namespace diloco
