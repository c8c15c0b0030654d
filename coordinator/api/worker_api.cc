#include "coordinator/api/worker_api.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "common/base/status_macros.h"
#include "common/wire/limits.h"
#include "common/wire/message_codec.h"
#include "common/wire/value_fields.h"
#include "coordinator/api/blob_codec.h"
#include "coordinator/api/control_codec.h"
#include "coordinator/api/request_checks.h"

namespace diloco {
namespace {

void EncodeSlices(const SlicesOutcome& outcome, v1::SendSlicesResponse* out) {
  out->set_verdict(outcome.queued ? v1::VERDICT_QUEUED
                                  : EncodeVerdict(outcome.kind));
  out->set_reason(outcome.reason);
  for (const WantedSlice& slice : outcome.wanted) {
    v1::SendSlicesResponse::Wanted* wanted = out->add_wanted();
    wanted->set_index(slice.index);
    wanted->set_url(slice.url);
  }
}

void EncodeLocated(const LocatedFile& located, v1::LocateFileResponse* out) {
  out->set_codec(CodecName(located.header.codec));
  out->set_fragment(located.header.fragment);
  out->set_elements(located.header.elements);
  for (const Digest& digest : located.digests)
    out->add_digests(digest.ToBytes());
  for (const std::string& url : located.urls) out->add_urls(url);
}

// Returns a callback for a call whose answer is a status and our fencing.
template <typename Response>
std::function<void(absl::Status)> AnswerStatus(
    std::shared_ptr<PendingCall> call, Coordinator* coordinator,
    Response* response) {
  return [call = std::move(call), coordinator, response](absl::Status status) {
    call->Finish([&] {
      EncodeFencing(coordinator->fencing(), response->mutable_fencing());
      return status;
    });
  };
}

}  // namespace

WorkerApi::WorkerApi(Coordinator* coordinator, Executor* disk, Executor* text,
                     Clock* clock, std::function<uint32_t()> streams)
    : coordinator_(coordinator),
      disk_(disk),
      text_(text),
      clock_(clock),
      streams_(std::move(streams)),
      slots_(std::make_shared<SlotQueue>(disk, clock)) {}

absl::Status WorkerApi::Handle(const Call& call, const v1::JoinRequest& request,
                               v1::JoinResponse* response) {
  const CoordinatorOptions& options = coordinator_->options();
  ASSIGN_OR_RETURN(JoinEvent event, DecodeJoin(request, call.peer));
  RETURN_IF_ERROR(CheckJoin(request, options));
  ASSIGN_OR_RETURN(Fencing last_seen, DecodeFencing(request.last_seen()));
  ASSIGN_OR_RETURN(
      const std::optional<Digest> settings_digest,
      DecodeOptionalDigest("settings digest", request.settings_digest()));
  const auto fill = [&options, response](const JoinReply& outcome) {
    EncodeJoined(outcome, response);
    response->set_store(options.store != nullptr);
    if (response->settings().named_tensors())
      response->set_tensors(options.model_json);
  };
  coordinator_->Join(std::move(event), std::move(last_seen), settings_digest,
                     Answer<JoinReply>(call.pending, fill));
  return absl::OkStatus();
}

absl::Status WorkerApi::Handle(const Call& call,
                               const v1::WatchRequest& request,
                               v1::RunView* response) {
  ASSIGN_OR_RETURN(Fencing fencing, DecodeFencing(request.fencing()));
  // The coordinator may answer after this object is gone.
  const auto fill = [coordinator = coordinator_,
                     response](const RunView& view) {
    EncodeView(view, coordinator->eval_shard(), response);
  };
  coordinator_->Watch(
      request.session(), std::move(fencing), request.known_revision(),
      std::min(absl::Milliseconds(request.max_wait_ms()), kMaxLongPoll),
      Answer<RunView>(call.pending, fill));
  return absl::OkStatus();
}

absl::Status WorkerApi::Handle(const Call& call,
                               const v1::ProgressReport& request,
                               v1::ProgressReply* response) {
  ASSIGN_OR_RETURN(Fencing fencing, DecodeFencing(request.fencing()));
  ASSIGN_OR_RETURN(ProgressReport progress, DecodeProgress(request));
  progress.peer = PeerAddress(call.peer);
  const auto fill = [coordinator = coordinator_, response](uint64_t revision) {
    EncodeFencing(coordinator->fencing(), response->mutable_fencing());
    response->set_revision(revision);
  };
  coordinator_->Beat(request.session(), std::move(fencing), std::move(progress),
                     Answer<uint64_t>(call.pending, fill));
  return absl::OkStatus();
}

absl::Status WorkerApi::Handle(const Call& call,
                               const v1::ResolveRequest& request,
                               v1::ResolveResponse* response) {
  ASSIGN_OR_RETURN(Fencing fencing, DecodeFencing(request.fencing()));
  std::optional<uint64_t> have;
  if (request.has_have_version()) have = request.have_version();
  const auto fill = [response](const ResolveOutcome& outcome) {
    EncodeResolve(outcome, response);
  };
  coordinator_->Resolve(request.session(), std::move(fencing),
                        request.fragment(), have,
                        Answer<ResolveOutcome>(call.pending, fill));
  return absl::OkStatus();
}

absl::Status WorkerApi::Handle(const Call& call, const v1::EvalReport& request,
                               v1::EvalReply* response) {
  ASSIGN_OR_RETURN(Fencing fencing, DecodeFencing(request.fencing()));
  ASSIGN_OR_RETURN(EvalReportEvent event, DecodeEvalReport(request));
  coordinator_->ReportEval(request.session(), std::move(fencing),
                           std::move(event),
                           AnswerStatus(call.pending, coordinator_, response));
  return absl::OkStatus();
}

absl::Status WorkerApi::Handle(const Call& call,
                               const v1::LeaveRequest& request,
                               v1::LeaveResponse* response) {
  ASSIGN_OR_RETURN(Fencing fencing, DecodeFencing(request.fencing()));
  coordinator_->Leave(request.session(), std::move(fencing), request.reason(),
                      AnswerStatus(call.pending, coordinator_, response));
  return absl::OkStatus();
}

absl::Status WorkerApi::Handle(const Call& call,
                               const v1::BeginUploadRequest& request,
                               v1::BeginUploadResponse* response) {
  RETURN_IF_ERROR(CheckRun(request.key(), request.fencing(), *coordinator_));
  ASSIGN_OR_RETURN(const Fencing fencing, DecodeFencing(request.fencing()));
  ASSIGN_OR_RETURN(const UpdateValue value, DecodeUpdateValue(request.value()));
  const auto begin = [this, call, request, fencing,
                      value]() -> absl::StatusOr<BeginOutcome> {
    // A slot must not go to a caller that has left the queue.
    if (call.pending->finished()) return absl::CancelledError();
    return coordinator_->BeginUpload(request.session(), fencing,
                                     request.key().fragment(),
                                     request.key().round(), value);
  };
  const auto answer = [this, call, &request, response](
                          absl::StatusOr<BeginOutcome> result, bool waited) {
    Answer<BeginOutcome>(call.pending, [&](const BeginOutcome& outcome) {
      EncodeFencing(coordinator_->fencing(), response->mutable_fencing());
      EncodeBegin(request, outcome, response);
      response->set_streams(streams_());
      response->set_zstd(true);
      response->set_waited(waited);
    })(std::move(result));
  };
  const absl::Duration wait =
      std::min(absl::Milliseconds(request.max_wait_ms()), kLongestSlotWait);
  return slots_->Add(
      {request.key().fragment(), clock_->Now() + wait, begin, answer});
}

absl::Status WorkerApi::Handle(const Call& call,
                               const v1::FinishUploadRequest& request,
                               v1::FinishUploadResponse* response) {
  const auto answer = Answer<v1::FinishUploadResponse>(
      call.pending, [response](const v1::FinishUploadResponse& finished) {
        *response = finished;
      });
  return disk_->Run([this, answer, request] { answer(FinishUpload(request)); });
}

absl::StatusOr<v1::FinishUploadResponse> WorkerApi::FinishUpload(
    const v1::FinishUploadRequest& request) {
  RETURN_IF_ERROR(CheckRun(request.key(), request.fencing(), *coordinator_));
  ASSIGN_OR_RETURN(const Fencing fencing, DecodeFencing(request.fencing()));
  ASSIGN_OR_RETURN(const Digest digest,
                   DecodeDigest("digest of the update", request.digest()));
  const absl::StatusOr<FinishOutcome> outcome = coordinator_->FinishUpload(
      request.session(), fencing, request.key().fragment(),
      request.key().round(), digest);
  slots_->SlotFreed();
  RETURN_IF_ERROR(outcome.status());
  v1::FinishUploadResponse response;
  EncodeFencing(coordinator_->fencing(), response.mutable_fencing());
  EncodeFinish(request, *outcome, &response);
  return response;
}

absl::Status WorkerApi::Handle(const Call& call,
                               const v1::SendSlicesRequest& request,
                               v1::SendSlicesResponse* response) {
  RETURN_IF_ERROR(CheckRun(request.key(), request.fencing(), *coordinator_));
  ASSIGN_OR_RETURN(const Fencing fencing, DecodeFencing(request.fencing()));
  ASSIGN_OR_RETURN(const UpdateValue value, DecodeUpdateValue(request.value()));
  SliceReport report = {{}, {request.sent().begin(), request.sent().end()}};
  for (const std::string& digest : request.digests()) {
    ASSIGN_OR_RETURN(report.digests.emplace_back(),
                     DecodeDigest("digest of a slice", digest));
  }
  const auto answer = Answer<SlicesOutcome>(
      call.pending, [this, response](const SlicesOutcome& outcome) {
        EncodeFencing(coordinator_->fencing(), response->mutable_fencing());
        EncodeSlices(outcome, response);
      });
  return disk_->Run(
      [=, this, session = request.session(), key = request.key()] {
        // The caller may have given up while the store was slow.
        if (call.pending->finished()) return;
        if (!report.digests.empty()) {
          coordinator_->CountBulkBytes(
              value.bytes / report.digests.size() *
                  std::min(report.sent.size(), report.digests.size()),
              0);
        }
        answer(coordinator_->SendSlices(session, fencing, key.fragment(),
                                        key.round(), value, report));
      });
}

absl::Status WorkerApi::Handle(const Call& call,
                               const v1::LocateFileRequest& request,
                               v1::LocateFileResponse* response) {
  ASSIGN_OR_RETURN(const Digest digest,
                   DecodeDigest("digest of the file", request.digest()));
  const auto answer =
      Answer<LocatedFile>(call.pending, [response](const LocatedFile& located) {
        EncodeLocated(located, response);
      });
  return disk_->Run([this, answer, digest, request] {
    answer(
        coordinator_->LocateFile(request.session(), digest, request.first()));
  });
}

absl::Status WorkerApi::Handle(const Call& call,
                               const v1::ReadTextRequest& request,
                               v1::ReadTextResponse* response) {
  TextRange range;
  RETURN_IF_ERROR(FromWire(request, &range));
  if (range.bytes > kMaxChunkBytes)
    return absl::InvalidArgumentError("at most 1 MiB of text is read at once");
  const auto answer = Answer<std::string>(
      call.pending,
      [response](const std::string& data) { response->set_data(data); });
  return text_->Run([this, answer, range, session = request.session()] {
    absl::StatusOr<std::string> text = coordinator_->ReadText(session, range);
    if (text.ok() && range.name.empty())
      coordinator_->CountBulkBytes(0, text->size());
    answer(std::move(text));
  });
}

}  // namespace diloco
