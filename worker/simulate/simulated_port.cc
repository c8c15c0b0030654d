#include "worker/simulate/simulated_port.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/backoff.h"
#include "common/base/status_macros.h"
#include "common/io/crc32c.h"
#include "worker/simulate/port_values.h"

namespace diloco::sim {
namespace {

// As the gRPC port's.
constexpr absl::Duration kDeadline = absl::Seconds(10);
constexpr absl::Duration kPollSlack = absl::Seconds(15);
constexpr absl::Duration kBeatDeadline = absl::Seconds(4);
constexpr absl::Duration kBeatEvery = absl::Seconds(2);

// As in common/rpc, which needs gRPC.
constexpr int kMaxRefusals = 5;
bool MayTryAgain(const absl::Status& status) {
  return absl::IsUnavailable(status) || absl::IsDeadlineExceeded(status) ||
         absl::IsResourceExhausted(status) || absl::IsCancelled(status) ||
         absl::IsInternal(status) || absl::IsUnknown(status);
}
bool IsFinal(const absl::Status& status) {
  return absl::IsUnauthenticated(status) || absl::IsPermissionDenied(status) ||
         absl::IsAlreadyExists(status);
}

struct Busy {
  explicit Busy(int* count) : count(count) { ++*count; }
  ~Busy() { --*count; }
  int* const count;
};

}  // namespace

SimulatedPort::SimulatedPort(Options options) : options_(std::move(options)) {
  client_.worker = options_.worker;
}

template <typename T>
absl::StatusOr<T> SimulatedPort::Control(Message message,
                                         absl::Duration deadline,
                                         Handler<T> handle) {
  RETURN_IF_ERROR(guard_.verdict());
  Wire::Call call;
  call.message = message;
  call.deadline = deadline;
  ASSIGN_OR_RETURN(
      const std::any value,
      options_.wire->Send(
          client_, call,
          [handle = std::move(handle)](const std::shared_ptr<Server>& server,
                                       bool, Wire::Reply reply) {
            handle(server, [reply = std::move(reply)](absl::StatusOr<T> what) {
              if (!what.ok()) return reply(what.status());
              reply(std::any(*std::move(what)));
            });
          }));
  return std::any_cast<T>(value);
}

template <typename T>
absl::StatusOr<T> SimulatedPort::Bulk(
    const Wire::Call& call,
    std::function<absl::StatusOr<T>(Server&, bool damaged)> handle) {
  RETURN_IF_ERROR(guard_.verdict());
  ASSIGN_OR_RETURN(
      const std::any value,
      options_.wire->Send(client_, call,
                          [world = options_.world, handle = std::move(handle)](
                              const std::shared_ptr<Server>& server,
                              bool damaged, Wire::Reply reply) {
                            world->Spawn(server->group, [=] {
                              absl::StatusOr<T> what = handle(*server, damaged);
                              if (!what.ok()) return reply(what.status());
                              reply(std::any(*std::move(what)));
                            });
                          }));
  return std::any_cast<T>(value);
}

absl::StatusOr<JoinReply> SimulatedPort::Join(const JoinCall& call) {
  const Busy busy(&busy_);
  guard_.Remember(call.last_seen);
  const Fencing asked = guard_.current();
  JoinEvent event;
  event.worker = call.worker;
  event.attempt = call.attempt;
  event.previous_session = call.previous_session;
  event.fresh = call.fresh;
  event.take_over = call.take_over;
  event.files = call.data_files;
  event.peer = absl::StrCat("sim:", client_.worker);
  ASSIGN_OR_RETURN(
      const JoinReply reply,
      Control<JoinReply>(
          Message::kJoin, kDeadline,
          [event, call, last_seen = guard_.LastSeen(call.last_seen)](
              const std::shared_ptr<Server>& server, Done<JoinReply> done) {
            server->coordinator->Join(
                event, last_seen, call.settings_digest,
                [done = std::move(done)](absl::StatusOr<JoinReply> outcome) {
                  if (!outcome.ok()) return done(outcome.status());
                  JoinReply joined = *std::move(outcome);
                  joined.beat_every = kBeatEvery;
                  done(std::move(joined));
                });
          }));
  RETURN_IF_ERROR(guard_.ObserveJoin(asked, reply.fencing));
  session_ = reply.session;
  return reply;
}

absl::StatusOr<RunView> SimulatedPort::Watch(uint64_t known_revision,
                                             absl::Duration max_wait) {
  const Fencing asked = guard_.current();
  using Seen = std::pair<RunView, std::optional<FileRef>>;
  ASSIGN_OR_RETURN(
      const Seen seen,
      Control<Seen>(
          Message::kWatch, max_wait + kPollSlack,
          [=, session = session_](const std::shared_ptr<Server>& server,
                                  Done<Seen> done) {
            server->coordinator->Watch(
                session, asked, known_revision, max_wait,
                [shard = server->coordinator->eval_shard(),
                 done = std::move(done)](absl::StatusOr<RunView> view) {
                  if (!view.ok()) return done(view.status());
                  done(Seen(*std::move(view), shard));
                });
          }));
  RETURN_IF_ERROR(guard_.Observe(asked, seen.first.fencing));
  return ViewOf(seen.first, seen.second);
}

absl::StatusOr<uint64_t> SimulatedPort::Report(const ProgressReport& report) {
  if (client_.alive && options_.reported) options_.reported(report);
  const Fencing asked = guard_.current();
  const ProgressReport progress = ProgressOf(report, traffic_);
  using Reply = std::pair<uint64_t, Fencing>;
  ASSIGN_OR_RETURN(
      const Reply reply,
      Control<Reply>(
          Message::kBeat, kBeatDeadline,
          [=, session = session_](const std::shared_ptr<Server>& server,
                                  Done<Reply> done) {
            server->coordinator->Beat(
                session, asked, progress,
                [fencing = server->coordinator->fencing(),
                 done = std::move(done)](absl::StatusOr<uint64_t> revision) {
                  if (!revision.ok()) return done(revision.status());
                  done(Reply(*revision, fencing));
                });
          }));
  RETURN_IF_ERROR(guard_.Observe(asked, reply.second));
  return reply.first;
}

absl::StatusOr<std::vector<RemoteFile>> SimulatedPort::Resolve(
    uint32_t fragment, std::optional<uint64_t> have_version) {
  const Busy busy(&busy_);
  const Fencing asked = guard_.current();
  ASSIGN_OR_RETURN(
      const ResolveOutcome outcome,
      Control<ResolveOutcome>(
          Message::kResolve, kDeadline,
          [=, session = session_](const std::shared_ptr<Server>& server,
                                  Done<ResolveOutcome> done) {
            server->coordinator->Resolve(session, asked, fragment, have_version,
                                         std::move(done));
          }));
  RETURN_IF_ERROR(guard_.Observe(asked, outcome.fencing));
  std::vector<RemoteFile> files = FilesOf(outcome);
  if (options_.up_to) {
    const uint64_t newest = options_.up_to(fragment);
    std::erase_if(files, [newest](const RemoteFile& file) {
      return file.version > newest;
    });
    if (files.empty()) {
      return absl::UnavailableError(absl::StrCat("no change of fragment ",
                                                 fragment, " leads to version ",
                                                 newest, " any more"));
    }
  }
  return files;
}

absl::Status SimulatedPort::ReportEval(uint64_t version, uint32_t slice,
                                       double loss_sum, uint64_t tokens) {
  const Fencing asked = guard_.current();
  EvalReportEvent event;
  event.version = version;
  event.slice = slice;
  event.loss_sum = loss_sum;
  event.tokens = tokens;
  return Control<bool>(
             Message::kEval, kDeadline,
             [=, session = session_](const std::shared_ptr<Server>& server,
                                     Done<bool> done) {
               server->coordinator->ReportEval(
                   session, asked, event,
                   [done = std::move(done)](const absl::Status& status) {
                     if (!status.ok()) return done(status);
                     done(true);
                   });
             })
      .status();
}

absl::Status SimulatedPort::Leave(const std::string& reason) {
  const Fencing asked = guard_.current();
  return Control<bool>(
             Message::kLeave, kDeadline,
             [=, session = session_](const std::shared_ptr<Server>& server,
                                     Done<bool> done) {
               server->coordinator->Leave(
                   session, asked, reason,
                   [done = std::move(done)](const absl::Status& status) {
                     if (!status.ok()) return done(status);
                     done(true);
                   });
             })
      .status();
}

// Nothing: begin again at once.
absl::StatusOr<std::optional<UploadOutcome>> SimulatedPort::TryUpload(
    const UpdateOffer& offer, const std::string& content,
    const CancelFlag& cancel, bool* permanent) {
  using Outcome = std::optional<UploadOutcome>;
  const Fencing asked = guard_.current();
  const std::string session = session_;
  const auto observe = [&](const Fencing& reply) {
    return guard_.Observe(asked, reply);
  };
  using Begun = std::pair<BeginOutcome, Fencing>;
  const absl::StatusOr<Begun> begun = Bulk<Begun>(
      {Message::kBegin, kDeadline, &cancel},
      [=](Server& server, bool) -> absl::StatusOr<Begun> {
        ASSIGN_OR_RETURN(
            const BeginOutcome outcome,
            server.coordinator->BeginUpload(session, asked, offer.fragment,
                                            offer.round, offer));
        return Begun(outcome, server.coordinator->fencing());
      });
  // Its refusals are about key, value or session: they stay.
  *permanent = !begun.ok() && !MayTryAgain(begun.status());
  RETURN_IF_ERROR(begun.status());
  RETURN_IF_ERROR(observe(begun->second));
  const BeginOutcome& begin = begun->first;
  if (begin.queued) return absl::ResourceExhaustedError("queued");
  if (begin.kind != UploadVerdict::Kind::kSend) {
    return Outcome(OutcomeOf(begin.kind, begin.reason));
  }
  *permanent = content.empty();
  if (*permanent)
    return absl::DataLossError("the update is wanted but cannot be read");
  for (uint64_t at = begin.offset; at < offer.bytes;
       at += options_.chunk_bytes) {
    std::string chunk = content.substr(at, options_.chunk_bytes);
    traffic_.sent += chunk.size();
    const uint32_t crc = Crc32c(chunk);
    const absl::Status sent =
        Bulk<bool>({Message::kWrite, kDeadline, &cancel, chunk.size()},
                   [=](Server& server, bool damaged) -> absl::StatusOr<bool> {
                     std::string came = chunk;
                     if (damaged) came[came.size() / 2] ^= 0x10;
                     if (Crc32c(came) != crc) {
                       return absl::DataLossError(
                           "the chunk arrived with another CRC-32C");
                     }
                     ASSIGN_OR_RETURN(
                         const auto upload,
                         server.coordinator->OpenUpload(
                             session, asked, offer.fragment, offer.round));
                     RETURN_IF_ERROR(upload->Write(at, came));
                     server.coordinator->CountBulkBytes(came.size(), 0);
                     return true;
                   })
            .status();
    // Content that can never be used has a verdict, which Finish tells.
    if (absl::IsInvalidArgument(sent)) break;
    RETURN_IF_ERROR(sent);
  }
  if (offer.on_sent) offer.on_sent();
  using Finished = std::pair<FinishOutcome, Fencing>;
  ASSIGN_OR_RETURN(
      const Finished finished,
      Bulk<Finished>({Message::kFinish, kDeadline, &cancel},
                     [=](Server& server, bool) -> absl::StatusOr<Finished> {
                       ASSIGN_OR_RETURN(const FinishOutcome outcome,
                                        server.coordinator->FinishUpload(
                                            session, asked, offer.fragment,
                                            offer.round, offer.digest));
                       return Finished(outcome, server.coordinator->fencing());
                     }));
  RETURN_IF_ERROR(observe(finished.second));
  return Outcome(OutcomeOf(finished.first.kind, finished.first.reason));
}

SliceRoute SimulatedPort::RouteOf(const CancelFlag& cancel) {
  return {options_.store, options_.world,
          [this, &cancel](uint64_t) { return !cancel && MaySend(client_); }};
}

absl::StatusOr<std::optional<UploadOutcome>> SimulatedPort::TrySlices(
    const UpdateOffer& offer, SliceSender& sender, const CancelFlag& cancel,
    bool* permanent) {
  using Reply = std::pair<SlicesOutcome, Fencing>;
  for (Backoff poll({.max = absl::Seconds(1)});;) {
    const Fencing asked = guard_.current();
    const absl::StatusOr<Reply> reply = Bulk<Reply>(
        {Message::kFinish, kDeadline, &cancel},
        [=, session = session_, report = sender.report(),
         validating = options_.validating](Server& server,
                                           bool) -> absl::StatusOr<Reply> {
          ASSIGN_OR_RETURN(
              SlicesOutcome outcome,
              server.coordinator->SendSlices(session, asked, offer.fragment,
                                             offer.round, offer, report));
          if (outcome.queued && validating) validating(offer);
          return Reply(std::move(outcome), server.coordinator->fencing());
        });
    *permanent = !reply.ok() && !MayTryAgain(reply.status());
    RETURN_IF_ERROR(reply.status());
    RETURN_IF_ERROR(guard_.Observe(asked, reply->second));
    sender.Reported();
    const SlicesOutcome& outcome = reply->first;
    if (outcome.kind != UploadVerdict::Kind::kSend)
      return OutcomeOf(outcome.kind, outcome.reason);
    if (outcome.queued) {
      if (offer.on_sent) offer.on_sent();
      options_.world->Sleep(poll.Next(options_.uniform()));
      continue;
    }
    const absl::Status prepared = sender.Prepare();
    *permanent = !prepared.ok();
    RETURN_IF_ERROR(prepared);
    RETURN_IF_ERROR(sender.Send(RouteOf(cancel), outcome.wanted));
  }
}

absl::StatusOr<bool> SimulatedPort::DownloadSlices(const Digest& digest,
                                                   const std::string& path,
                                                   const CancelFlag& cancel) {
  const auto locate = [&](uint32_t first) {
    return Bulk<LocatedFile>({Message::kRead, kDeadline, &cancel},
                             [=, reader = session_](Server& server, bool) {
                               return server.coordinator->LocateFile(
                                   reader, digest, first);
                             });
  };
  SliceReceiver receiver(options_.fs, path, digest);
  bool damaged = false;
  for (Backoff backoff;;) {
    absl::StatusOr<bool> received = receiver.Receive(RouteOf(cancel), locate);
    // Like DownloadFromStore, it asks for a bad slice once more.
    if (absl::IsDataLoss(received.status()) && !std::exchange(damaged, true))
      continue;
    if (!absl::IsUnavailable(received.status()) &&
        !absl::IsDeadlineExceeded(received.status()))
      return received;
    options_.world->Sleep(backoff.Next(options_.uniform()));
  }
}

absl::StatusOr<UploadOutcome> SimulatedPort::Upload(const UpdateOffer& offer,
                                                    const ReadableFile& file,
                                                    const CancelFlag& cancel) {
  const Busy busy(&busy_);
  std::string content(offer.bytes, '\0');
  // As with the real port, asking for a verdict needs no bytes.
  if (!file.ReadAt(0, absl::MakeSpan(content)).ok()) content.clear();
  if (options_.offered) options_.offered(offer, content);
  Backoff backoff;
  int refusals = 0;
  SliceSender sender(file, offer.digest);
  while (true) {
    if (cancel || !client_.alive || client_.shut_down) {
      return absl::CancelledError("not wanted any more");
    }
    bool permanent = false;
    const absl::StatusOr<std::optional<UploadOutcome>> outcome =
        options_.store == nullptr
            ? TryUpload(offer, content, cancel, &permanent)
            : TrySlices(offer, sender, cancel, &permanent);
    if (outcome.ok() && outcome->has_value()) {
      if (client_.alive && options_.settled) {
        options_.settled(offer, **outcome);
      }
      return **outcome;
    }
    const absl::Status& status = outcome.status();
    if (permanent || IsFinal(status) ||
        (!MayTryAgain(status) && ++refusals > kMaxRefusals)) {
      return status;
    }
    options_.world->Sleep(backoff.Next(options_.uniform()));
  }
}

absl::Status SimulatedPort::Download(const Digest& digest, uint64_t bytes,
                                     const std::string& path,
                                     const CancelFlag& cancel) {
  const Busy busy(&busy_);
  if (options_.store != nullptr) {
    const absl::StatusOr<bool> received = DownloadSlices(digest, path, cancel);
    if (!received.ok() || *received) return received.status();
  }
  Backoff backoff;
  while (true) {
    const absl::StatusOr<std::string> content = Bulk<std::string>(
        {Message::kRead, kDeadline, &cancel, 0, bytes},
        [=](Server& server, bool) -> absl::StatusOr<std::string> {
          ASSIGN_OR_RETURN(const ServedFile served,
                           server.coordinator->FindFile(digest));
          server.coordinator->CountBulkBytes(0, served.bytes);
          return ReadFile(server.fs, served.path);
        });
    if (content.ok()) {
      traffic_.received += bytes;
      if (content->size() != bytes || BlockDigest(*content) != digest) {
        return absl::DataLossError("the file served is not the one named");
      }
      return WriteFileAtomic(options_.fs, path, *content);
    }
    const absl::Status& status = content.status();
    if (!absl::IsUnavailable(status) && !absl::IsDeadlineExceeded(status)) {
      return status;
    }
    options_.world->Sleep(backoff.Next(options_.uniform()));
  }
}

}  // namespace diloco::sim
