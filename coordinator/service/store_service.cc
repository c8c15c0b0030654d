#include "coordinator/service/store_service.h"

#include <memory>
#include <optional>
#include <string>

#include "absl/status/status.h"
#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/base/version.h"
#include "common/io/digest.h"
#include "common/rpc/message_codec.h"
#include "coordinator/remote/task_queue.h"
#include "coordinator/service/blob_codec.h"

namespace diloco {
namespace {

// The digests of a fragment of 250 B parameters.
constexpr size_t kSlicesRequest = 1 << 20;
constexpr size_t kTaskRequest = 64 << 10;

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

}  // namespace

grpc::ServerUnaryReactor* StoreService::SendSlices(
    grpc::CallbackServerContext* context, const v1::SendSlicesRequest* request,
    v1::SendSlicesResponse* response) {
  return HandleUnary(
      context_, *context, "SendSlices", *request, kSlicesRequest,
      [&](const std::shared_ptr<UnaryCall>& call) -> absl::Status {
        Coordinator* const coordinator = context_.coordinator;
        RETURN_IF_ERROR(CheckRun(request->key().run(), *coordinator));
        ASSIGN_OR_RETURN(Fencing fencing, DecodeFencing(request->fencing()));
        ASSIGN_OR_RETURN(UpdateValue value,
                         DecodeUpdateValue(request->value()));
        SliceReport report = {{},
                              {request->sent().begin(), request->sent().end()}};
        for (const std::string& digest : request->digests()) {
          ASSIGN_OR_RETURN(report.digests.emplace_back(),
                           DecodeDigest("digest of a slice", digest));
        }
        const auto answer = Answer<SlicesOutcome>(
            call, [coordinator, response](const SlicesOutcome& outcome) {
              EncodeFencing(coordinator->fencing(),
                            response->mutable_fencing());
              EncodeSlices(outcome, response);
            });
        return context_.disk->Run(
            [=, session = request->session(), key = request->key()] {
              // Its caller has given up while the store was slow.
              if (call->finished()) return;
              if (!report.digests.empty()) {
                coordinator->CountBulkBytes(
                    value.bytes / report.digests.size() *
                        std::min(report.sent.size(), report.digests.size()),
                    0);
              }
              answer(coordinator->SendSlices(session, fencing, key.fragment(),
                                             key.round(), value, report));
            });
      });
}

grpc::ServerUnaryReactor* StoreService::LocateFile(
    grpc::CallbackServerContext* context, const v1::LocateFileRequest* request,
    v1::LocateFileResponse* response) {
  return HandleUnary(
      context_, *context, "LocateFile", *request, kSmallRequest,
      [&](const std::shared_ptr<UnaryCall>& call) -> absl::Status {
        ASSIGN_OR_RETURN(Digest digest,
                         DecodeDigest("digest of the file", request->digest()));
        const auto answer =
            Answer<LocatedFile>(call, [response](const LocatedFile& located) {
              EncodeLocated(located, response);
            });
        return context_.disk->Run([answer, digest,
                                   coordinator = context_.coordinator,
                                   copy = *request] {
          answer(coordinator->LocateFile(copy.session(), digest, copy.first()));
        });
      });
}

grpc::ServerUnaryReactor* StoreService::TakeTask(
    grpc::CallbackServerContext* context, const v1::TakeTaskRequest* request,
    v1::TakeTaskResponse* response) {
  return HandleUnary(
      context_, *context, "TakeTask", *request, kTaskRequest,
      [&](const std::shared_ptr<UnaryCall>& call) -> absl::Status {
        TaskQueue* const tasks = context_.coordinator->tasks();
        if (tasks == nullptr)
          return absl::FailedPreconditionError(
              "this run has no store, so it needs no aggregators");
        RETURN_IF_ERROR(ValidateName("aggregator", request->aggregator()));
        if (request->build() != BuildVersion()) {
          return absl::FailedPreconditionError(absl::StrCat(
              "an aggregator must have the coordinator's release, ",
              BuildVersion()));
        }
        const auto give = [call, response](std::optional<v1::Task> task) {
          bool given = false;
          call->Finish([&] {
            if (task.has_value()) *response->mutable_task() = *std::move(task);
            given = true;
            return absl::OkStatus();
          });
          return given;
        };
        return quick_.Run([tasks, give, copy = *request] {
          if (copy.has_result())
            tasks->Finish(copy.aggregator(), copy.result());
          tasks->Take({copy.aggregator(), copy.validate_only(), give});
        });
      });
}

}  // namespace diloco
