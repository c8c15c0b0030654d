#include "tests/support/agent/memory_port.h"

#include <utility>

#include "common/base/status_macros.h"
#include "worker/simulate/simulated_transport.h"

namespace diloco {
namespace {

ClientOptions QuickRetries() {
  ClientOptions options;
  options.transfer.peer = "memory";
  options.transfer.backoff = {absl::Milliseconds(5), absl::Milliseconds(50)};
  options.transfer.max_chunk_bytes = 4096;
  return options;
}

}  // namespace

void CoordinatorSlot::Set(std::shared_ptr<Coordinator> coordinator) {
  std::shared_ptr<sim::Server> server;
  if (coordinator != nullptr) {
    server = std::make_shared<sim::Server>(nullptr);
    server->Serve(std::move(coordinator));
  }
  MutexLock lock(&mu_);
  server_ = std::move(server);
}

std::shared_ptr<sim::Server> CoordinatorSlot::server() const {
  MutexLock lock(&mu_);
  return server_;
}

std::shared_ptr<Coordinator> CoordinatorSlot::Get() const {
  MutexLock lock(&mu_);
  return server_ == nullptr ? nullptr : server_->coordinator;
}

absl::StatusOr<std::string> MemoryWire::Send(const Call& call,
                                             Handler handler) {
  using sim::Message;
  const bool commits = call.message == Message::kFinish;
  const bool uploads = commits || call.message == Message::kBegin ||
                       call.message == Message::kWrite;
  while (call.message == Message::kEval && evals_held_)
    absl::SleepFor(absl::Milliseconds(1));
  const std::shared_ptr<sim::Server> server = slot_->server();
  if (cut_ || (uploads && uploads_cut_) || server == nullptr)
    return absl::UnavailableError("the coordinator is away");
  if (call.message == Message::kEval && eval_failures_.fetch_sub(1) > 0)
    return absl::Status(eval_code_, "the report was lost");
  const auto answer = std::make_shared<sim::AwaitedAnswer>(Threads::Real());
  handler(server, /*damaged=*/false,
          [answer](absl::StatusOr<std::string> what) {
            answer->Set(std::move(what));
          });
  // A slow machine must not make a call fail. Only a wait for a slot times out.
  Call patient = call;
  if (call.message != Message::kBegin)
    patient.deadline = absl::InfiniteDuration();
  ASSIGN_OR_RETURN(std::string reply, answer->Await(patient));
  if (commits && cut_after_commit_.exchange(false)) {
    uploads_cut_ = true;
    return absl::UnavailableError("the reply was lost");
  }
  if (commits && lost_replies_.fetch_sub(1) > 0)
    return absl::UnavailableError("the reply was lost");
  return reply;
}

MemoryPort::MemoryPort(CoordinatorSlot* slot)
    : MemoryWire(slot),
      CoordinatorClient(QuickRetries(),
                        [wire = static_cast<MemoryWire*>(this)](bool) {
                          return sim::MakeSimulatedTransport({.wire = wire});
                        }) {}

absl::StatusOr<JoinReply> MemoryPort::Join(const JoinCall& call) {
  ++joins_;
  {
    MutexLock lock(&mu_);
    last_join_ = call;
  }
  const bool forgotten = forgotten_;
  ASSIGN_OR_RETURN(JoinReply reply, CoordinatorClient::Join(call));
  if (forgotten) forgotten_ = false;
  reply.lease = absl::Seconds(30);
  reply.beat_every = absl::Milliseconds(20);
  return reply;
}

absl::StatusOr<RunView> MemoryPort::Watch(uint64_t known_revision,
                                          absl::Duration max_wait) {
  if (told_drain_) knows_of_drain_ = true;
  ASSIGN_OR_RETURN(RunView view,
                   CoordinatorClient::Watch(known_revision, max_wait));
  told_drain_ = view.drain;
  return view;
}

absl::StatusOr<UploadOutcome> MemoryPort::Upload(const UpdateOffer& offer,
                                                 const ReadableFile& file,
                                                 const CancelFlag& cancel) {
  {
    MutexLock lock(&mu_);
    if (offers_.empty() || offers_.back().digest != offer.digest ||
        offers_.back().round != offer.round) {
      offers_.push_back(offer);
    }
  }
  absl::StatusOr<UploadOutcome> outcome =
      CoordinatorClient::Upload(offer, file, cancel);
  if (absl::IsCancelled(outcome.status())) ++cancelled_uploads_;
  return outcome;
}

std::string MemoryPort::session() const {
  return forgotten_ ? std::string(kSessionBytes, 'x')
                    : CoordinatorClient::session();
}

}  // namespace diloco
