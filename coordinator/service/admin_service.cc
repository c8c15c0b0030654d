#include "coordinator/service/admin_service.h"

#include <algorithm>
#include <cmath>
#include <filesystem>
#include <memory>
#include <optional>
#include <system_error>
#include <utility>
#include <vector>

#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/rpc/channel.h"
#include "common/wire/message_codec.h"
#include "coordinator/access/rules.h"
#include "coordinator/service/admin_codec.h"

namespace diloco {
namespace {

// Room for one more event below the 4 MiB that a client takes.
constexpr size_t kMaxEventsBytes = 3 << 20;

// An evicted worker keeps its certificate, but gets no further models.
absl::Status CheckNotEvicted(const StatusReport& run, const std::string& name) {
  const auto worker = std::ranges::find(run.workers, name, &WorkerReport::name);
  if (worker == run.workers.end() ||
      worker->membership != MembershipName(Membership::kEvicted))
    return absl::OkStatus();
  return absl::PermissionDeniedError(
      "worker " + name + " is evicted; ask the operator for the model");
}

// A worker learns nothing about the other sites or the run's settings.
VersionFacts WithoutHistory(const VersionFacts& all) {
  VersionFacts facts;
  facts.version = all.version;
  facts.versions = all.versions;
  facts.round = all.round;
  facts.folded_tokens = all.folded_tokens;
  facts.losses = all.losses;
  facts.evaluation = all.evaluation;
  // The sets of Python workers bear the sites' names.
  if (facts.evaluation.has_value()) facts.evaluation->second.sets.clear();
  return facts;
}

std::string AbsoluteStateDir(const Coordinator& coordinator) {
  std::error_code ignored;
  std::string path =
      std::filesystem::absolute(coordinator.options().state_dir, ignored);
  ReplaceInvalidUtf8(&path);
  return path;
}

absl::Status AnswerExport(const ServiceContext& context,
                          const std::shared_ptr<UnaryCall>& call,
                          const std::optional<ModelName>& version,
                          bool with_history, v1::ExportDescription* response) {
  return context.disk->Run([=, coordinator = context.coordinator] {
    absl::StatusOr<VersionSource> source =
        coordinator->DescribeVersion(version);
    call->Finish([&]() -> absl::Status {
      RETURN_IF_ERROR(source.status());
      if (!with_history) source->facts = WithoutHistory(source->facts);
      *response = MakeExportDescription(ExportedRunOf(*coordinator), *source);
      if (with_history) response->set_state_dir(AbsoluteStateDir(*coordinator));
      EncodeFencing(coordinator->fencing(), response->mutable_fencing());
      return absl::OkStatus();
    });
  });
}

// Answers from the journal if the `recent` events begin too late. If that
// cannot be read, their oldest_sequence shows the caller what it misses.
void AnswerEvents(const ServiceContext& context,
                  const std::shared_ptr<StoredEvents>& stored, uint64_t after,
                  absl::StatusOr<EventsOutcome> recent,
                  const Done<EventsOutcome>& done) {
  if (!recent.ok() || recent->events.empty() ||
      recent->oldest_sequence <= after + 1)
    return done(std::move(recent));
  const absl::Status queued = context.disk->Run([=] {
    auto events = stored->Read(context.coordinator->options(), after,
                               recent->oldest_sequence);
    if (!events.ok()) return done(recent);
    done(EventsOutcome{recent->fencing, *std::move(events), 1});
  });
  if (!queued.ok()) done(absl::UnavailableError(queued.message()));
}

}  // namespace

grpc::ServerUnaryReactor* AdminService::GetStatus(
    grpc::CallbackServerContext* context, const v1::StatusRequest* request,
    v1::StatusResponse* response) {
  return HandleUnary(
      context_, *context, "GetStatus", *request, kSmallRequest,
      [&](const std::shared_ptr<UnaryCall>& call) {
        const double utilisation =
            context_.coordinator->options().utilisation();
        context_.coordinator->GetStatus(Answer<StatusReport>(
            call, [response, utilisation,
                   warning = context_.warning](const StatusReport& report) {
              response->set_warning(warning);
              EncodeStatus(report, response);
              response->set_kept_share(
                  std::fmin(report.kept_share, utilisation));
            }));
        return absl::OkStatus();
      });
}

grpc::ServerUnaryReactor* AdminService::GetEvents(
    grpc::CallbackServerContext* context, const v1::EventsRequest* request,
    v1::EventsResponse* response) {
  return HandleUnary(
      context_, *context, "GetEvents", *request, kSmallRequest,
      [&](const std::shared_ptr<UnaryCall>& call) {
        Coordinator* const coordinator = context_.coordinator;
        const absl::Duration max_wait =
            std::min(absl::Milliseconds(request->max_wait_ms()), kMaxLongPoll);
        const Done<EventsOutcome> done = Answer<EventsOutcome>(
            call, [response](const EventsOutcome& outcome) {
              EncodeEvents(outcome, kMaxEventsBytes, response);
            });
        const uint64_t after = request->after_sequence();
        coordinator->GetEvents(
            after, max_wait,
            [=, service = context_, stored = stored_](auto recent) {
              AnswerEvents(service, stored, after, std::move(recent), done);
            });
        return absl::OkStatus();
      });
}

grpc::ServerUnaryReactor* AdminService::Change(
    grpc::CallbackServerContext* context, const char* method,
    const google::protobuf::Message& request, Event event, std::string message,
    v1::AdminReply* response) {
  return HandleUnary(
      context_, *context, method, request, kSmallRequest,
      [&](const std::shared_ptr<UnaryCall>& call) {
        Coordinator* const coordinator = context_.coordinator;
        coordinator->Admin(
            std::move(event),
            [call, coordinator, response, message](const absl::Status& status) {
              call->Finish([&] {
                EncodeFencing(coordinator->fencing(),
                              response->mutable_fencing());
                response->set_message(message);
                return status;
              });
            });
        return absl::OkStatus();
      });
}

grpc::ServerUnaryReactor* AdminService::SetPaused(
    grpc::CallbackServerContext* context, const v1::SetPausedRequest* request,
    v1::AdminReply* response) {
  return Change(
      context, "SetPaused", *request,
      PauseEvent{.paused = request->paused(), .reason = request->reason()},
      request->paused() ? "paused: no round opens until resume" : "resumed",
      response);
}

grpc::ServerUnaryReactor* AdminService::StopRun(
    grpc::CallbackServerContext* context, const v1::StopRunRequest* request,
    v1::AdminReply* response) {
  StopEvent event{.after_round = std::nullopt, .reason = request->reason()};
  std::string message = "the run ends after the current round";
  if (request->has_after_round()) {
    event.after_round = request->after_round();
    message = absl::StrCat("the run ends after round ", request->after_round());
  }
  return Change(context, "StopRun", *request, std::move(event),
                std::move(message), response);
}

grpc::ServerUnaryReactor* AdminService::DrainWorker(
    grpc::CallbackServerContext* context, const v1::WorkerRequest* request,
    v1::AdminReply* response) {
  return Change(context, "DrainWorker", *request,
                DrainEvent{.worker = request->worker()},
                absl::StrCat("worker ", request->worker(),
                             " will submit its work and leave"),
                response);
}

grpc::ServerUnaryReactor* AdminService::EvictWorker(
    grpc::CallbackServerContext* context, const v1::WorkerRequest* request,
    v1::AdminReply* response) {
  return Change(
      context, "EvictWorker", *request,
      EvictEvent{.worker = request->worker(), .reason = request->reason()},
      absl::StrCat("worker ", request->worker(),
                   " is evicted and may not join again"),
      response);
}

grpc::ServerUnaryReactor* AdminService::ReadmitWorker(
    grpc::CallbackServerContext* context, const v1::WorkerRequest* request,
    v1::AdminReply* response) {
  return Change(context, "ReadmitWorker", *request,
                EvictEvent{request->worker(), request->reason(), /*undo=*/true},
                absl::StrCat("worker ", request->worker(), " may join again"),
                response);
}

grpc::ServerUnaryReactor* AdminService::ChangeSettings(
    grpc::CallbackServerContext* context,
    const v1::ChangeSettingsRequest* request, v1::AdminReply* response) {
  return PlanSettings(context, *request, /*dry_run=*/false, response);
}

grpc::ServerUnaryReactor* AdminService::PreviewSettings(
    grpc::CallbackServerContext* context,
    const v1::ChangeSettingsRequest* request, v1::AdminReply* response) {
  return PlanSettings(context, *request, /*dry_run=*/true, response);
}

grpc::ServerUnaryReactor* AdminService::PlanSettings(
    grpc::CallbackServerContext* context,
    const v1::ChangeSettingsRequest& request, bool dry_run,
    v1::AdminReply* response) {
  return HandleUnary(
      context_, *context, dry_run ? "PreviewSettings" : "ChangeSettings",
      request, kSmallRequest,
      [&](const std::shared_ptr<UnaryCall>& call) -> absl::Status {
        ASSIGN_OR_RETURN(SettingsChange change,
                         DecodeSettingsChange(request, context->peer()));
        change.dry_run = dry_run;
        Coordinator* const coordinator = context_.coordinator;
        coordinator->ChangeSettings(
            std::move(change),
            Answer<SettingsOutcome>(call, [coordinator, dry_run, response](
                                              const SettingsOutcome& outcome) {
              EncodeFencing(coordinator->fencing(),
                            response->mutable_fencing());
              EncodeOutcome(outcome, dry_run, response);
            }));
        return absl::OkStatus();
      });
}

grpc::ServerUnaryReactor* AdminService::ChangeKept(
    grpc::CallbackServerContext* context, const v1::ChangeKeptRequest* request,
    v1::AdminReply* response) {
  return HandleUnary(
      context_, *context, "ChangeKept", *request, kSmallRequest,
      [&](const std::shared_ptr<UnaryCall>& call) -> absl::Status {
        KeepRequest keep = {.reason = request->reason()};
        if (request->action() == v1::ChangeKeptRequest::ACTION_FORGET_LOST) {
          keep.action = KeepRequest::kForgetLost;
        } else {
          if (request->action() == v1::ChangeKeptRequest::ACTION_UNPIN) {
            keep.action = KeepRequest::kUnpin;
          } else if (request->action() != v1::ChangeKeptRequest::ACTION_PIN) {
            return absl::InvalidArgumentError("the action is unknown");
          }
          ASSIGN_OR_RETURN(keep.name, ModelName::Parse(request->name()));
        }
        Coordinator* const coordinator = context_.coordinator;
        coordinator->ChangeKept(
            std::move(keep),
            Answer<std::string>(
                call, [coordinator, response](const std::string& message) {
                  EncodeFencing(coordinator->fencing(),
                                response->mutable_fencing());
                  response->set_message(message);
                }));
        return absl::OkStatus();
      });
}

grpc::ServerUnaryReactor* AdminService::GetSettings(
    grpc::CallbackServerContext* context, const v1::SettingsRequest* request,
    v1::SettingsResponse* response) {
  return HandleUnary(context_, *context, "GetSettings", *request, kSmallRequest,
                     [&](const std::shared_ptr<UnaryCall>& call) {
                       context_.coordinator->GetSettings(Answer<SettingsReport>(
                           call, [response](const SettingsReport& report) {
                             EncodeSettings(report, response);
                           }));
                       return absl::OkStatus();
                     });
}

grpc::ServerUnaryReactor* AdminService::DescribeExport(
    grpc::CallbackServerContext* context, const v1::ExportRequest* request,
    v1::ExportDescription* response) {
  return HandleUnary(
      context_, *context, "DescribeExport", *request, kSmallRequest,
      [&](const std::shared_ptr<UnaryCall>& call) -> absl::Status {
        std::optional<ModelName> version;
        if (request->has_version()) version = request->version();
        if (!request->name().empty()) {
          ASSIGN_OR_RETURN(version, ModelName::Parse(request->name()));
        }
        const Gate gate(context_.access, *context, "DescribeExport");
        RETURN_IF_ERROR(gate.Admit());
        if (context_.access == nullptr ||
            RoleNamed(gate.caller().role) == kOperatorRole)
          return AnswerExport(context_, call, version, /*with_history=*/true,
                              response);
        if (version.has_value()) {
          return gate.Audited(absl::PermissionDeniedError(
              "a worker may export only the newest model; omit --version, or "
              "ask the operator"));
        }
        context_.coordinator->GetStatus(
            [this, call, gate,
             response](const absl::StatusOr<StatusReport>& run) {
              absl::Status status =
                  run.ok()
                      ? gate.Audited(CheckNotEvicted(*run, gate.caller().name))
                      : run.status();
              if (status.ok()) {
                context_.access->audit().Allowed(
                    {"DescribeExport", gate.peer(), gate.caller().name, ""});
                status = AnswerExport(context_, call, std::nullopt,
                                      /*with_history=*/false, response);
              }
              if (!status.ok()) call->Finish(status);
            });
        return absl::OkStatus();
      });
}

grpc::ServerUnaryReactor* AdminService::GetReport(
    grpc::CallbackServerContext* context, const v1::ReportRequest* request,
    v1::ReportResponse* response) {
  return HandleUnary(
      context_, *context, "GetReport", *request, kSmallRequest,
      [&](const std::shared_ptr<UnaryCall>& call) {
        const auto& report = context_.coordinator->options().report_json;
        if (!report) return absl::UnimplementedError("no history is kept");
        response->set_state_dir(AbsoluteStateDir(*context_.coordinator));
        const Done<std::string> done = Answer<std::string>(
            call,
            [response](const std::string& json) { response->set_json(json); });
        return context_.disk->Run([done, report] { done(report()); });
      });
}

}  // namespace diloco
