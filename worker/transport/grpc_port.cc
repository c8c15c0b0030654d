#include "worker/transport/grpc_port.h"

#include <algorithm>
#include <atomic>
#include <map>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/rpc/blob_download.h"
#include "common/rpc/blob_upload.h"
#include "common/rpc/connection.h"
#include "common/rpc/message_codec.h"
#include "common/rpc/status_codec.h"
#include "common/rpc/store_transfer.h"
#include "common/rpc/tls.h"
#include "common/security/http_proxy.h"
#include "diloco/v1/blob.grpc.pb.h"
#include "diloco/v1/control.grpc.pb.h"
#include "worker/transport/fencing_guard.h"
#include "worker/transport/port_codec.h"

namespace diloco {
namespace {

// A long poll is given this much longer than the wait it asks for.
constexpr absl::Duration kPollSlack = absl::Seconds(15);
// A heartbeat that is not answered within two intervals, and twice the time
// that the last one took, means a dead connection.
constexpr int kBeatsToAnswer = 2;

class GrpcPort final : public CoordinatorPort, public CallerIdentity {
 public:
  explicit GrpcPort(GrpcPortOptions options)
      : options_(std::move(options)),
        limiter_(options_.bulk_rate, options_.clock),
        up_(options_.clock, &limiter_),
        down_(options_.clock, &limiter_),
        blob_(options_.coordinator),
        duplex_(options_.coordinator),
        control_(options_.coordinator, ChannelKind::kControl),
        beat_deadline_(options_.control_deadline) {
    blob_options_.peer = options_.coordinator;
    blob_options_.control_deadline = options_.control_deadline;
    blob_options_.progress_limit = options_.progress_limit;
    blob_options_.backoff = {.initial = options_.retry_initial,
                             .max = options_.retry_max};
    blob_options_.clock = options_.clock;
    blob_options_.fs = options_.fs;
    blob_options_.up = &up_;
    blob_options_.down = &down_;
    blob_options_.traffic = &traffic_;
    blob_options_.store_news = &store_news_;
    blob_options_.shutdown = &shutdown_;
  }

  absl::StatusOr<JoinReply> Join(const JoinCall& call) override {
    guard_.Remember(call.last_seen);
    const Fencing asked = guard_.current();
    v1::JoinRequest request;
    EncodeJoin(call, &request);
    if (!call.last_seen.lineage.empty())
      EncodeFencing(guard_.LastSeen(call.last_seen),
                    request.mutable_last_seen());
    v1::JoinResponse response;
    const absl::Status joined = Call(&v1::Control::Stub::Join, request,
                                     &response, options_.control_deadline);
    if (session().empty() && CredentialsInUse() == nullptr) {
      const absl::Status cause =
          ExplainTlsFailure(joined, nullptr, options_.coordinator);
      if (cause.code() != joined.code()) return Named(cause);
    }
    if (absl::IsDeadlineExceeded(joined)) return WithProxyNote(joined);
    RETURN_IF_ERROR(joined);
    absl::StatusOr<JoinReply> reply = DecodeJoinReply(response);
    if (!reply.ok()) return Named(reply.status());
    RETURN_IF_ERROR(Named(guard_.ObserveJoin(asked, reply->fencing)));
    MutexLock lock(&mu_);
    session_ = reply->session;
    run_ = reply->settings.run;
    zstd_ = reply->settings.zstd;
    pipelined_ = !reply->settings.stagger;
    store_ = response.store();
    beat_deadline_ =
        std::min(options_.control_deadline, kBeatsToAnswer * reply->beat_every);
    return reply;
  }

  absl::StatusOr<RunView> Watch(uint64_t known_revision,
                                absl::Duration max_wait) override {
    max_wait = std::clamp(max_wait, absl::ZeroDuration(), kMaxLongPoll);
    v1::WatchRequest request;
    request.set_known_revision(known_revision);
    request.set_max_wait_ms(
        static_cast<uint64_t>(absl::ToInt64Milliseconds(max_wait)));
    v1::RunView response;
    const absl::Status watched = CallInSession(
        &v1::Control::Stub::Watch, &request, &response, max_wait + kPollSlack);
    ExplainHandshake(watched);
    RETURN_IF_ERROR(watched);
    absl::StatusOr<RunView> view = DecodeView(response);
    if (!view.ok()) return Named(view.status());
    return view;
  }

  absl::StatusOr<uint64_t> Report(const ProgressReport& report) override {
    v1::ProgressReport request;
    EncodeReport(report, traffic(), &request);
    const StoreNews::Report news = store_news_.Take();
    request.set_store_bytes_received(news.bytes_received);
    request.set_store_errors(news.errors);
    request.set_store_trouble(news.trouble.substr(0, 1 << 10));
    v1::ProgressReply response;
    absl::Duration deadline;
    {
      MutexLock lock(&mu_);
      deadline = std::min(options_.control_deadline,
                          beat_deadline_ + 2 * last_round_trip_);
    }
    const absl::Status sent =
        CallInSession(&v1::Control::Stub::ReportProgress, &request, &response,
                      deadline, Timing::kRoundTrip);
    if (!sent.ok()) store_news_.GiveBack(news);
    RETURN_IF_ERROR(sent);
    return response.revision();
  }

  absl::StatusOr<std::vector<RemoteFile>> Resolve(
      uint32_t fragment, std::optional<uint64_t> have_version) override {
    v1::ResolveRequest request;
    request.set_fragment(fragment);
    if (have_version.has_value()) request.set_have_version(*have_version);
    v1::ResolveResponse response;
    RETURN_IF_ERROR(CallInSession(&v1::Control::Stub::ResolveFragment, &request,
                                  &response, options_.control_deadline,
                                  Timing::kRoundTrip));
    absl::StatusOr<std::vector<RemoteFile>> files = DecodeFiles(response);
    if (!files.ok()) return Named(files.status());
    return files;
  }

  absl::Status ReportEval(uint64_t version, uint32_t slice, double loss_sum,
                          uint64_t tokens) override {
    v1::EvalReport request;
    request.set_version(version);
    request.set_slice(slice);
    request.set_loss_sum(loss_sum);
    request.set_tokens(tokens);
    v1::EvalReply response;
    return CallInSession(&v1::Control::Stub::ReportEval, &request, &response,
                         options_.control_deadline);
  }

  absl::Status Leave(const std::string& reason) override {
    v1::LeaveRequest request;
    request.set_reason(reason);
    v1::LeaveResponse response;
    return CallInSession(&v1::Control::Stub::Leave, &request, &response,
                         options_.control_deadline);
  }

  absl::StatusOr<UploadOutcome> Upload(const UpdateOffer& offer,
                                       const ReadableFile& file,
                                       const CancelFlag& cancel) override {
    v1::UpdateKey key;
    v1::UpdateValue value;
    std::string run;
    {
      MutexLock lock(&mu_);
      run = run_;
    }
    EncodeOffer(offer, run, &key, &value);
    const Instant start = options_.clock->Now();
    BlobClientOptions options = OptionsOfTransfer();
    options.on_sent = offer.on_sent;
    absl::StatusOr<UploadResult> result = (store_ ? UploadToStore : UploadBlob)(
        &blob_, options, this, key, value, file, cancel);
    if (!result.ok()) return Named(result.status());
    UploadOutcome outcome;
    outcome.reason = result->reason;
    if (result->verdict == v1::VERDICT_LATE) {
      outcome.kind = UploadOutcome::Kind::kLate;
    } else if (result->verdict == v1::VERDICT_REFUSED) {
      outcome.kind = UploadOutcome::Kind::kRefused;
    }
    Account("up", offer.bytes, start, up_);
    return outcome;
  }

  absl::Status Download(const Digest& digest, uint64_t bytes,
                        const std::string& path,
                        const CancelFlag& cancel) override {
    const Instant start = options_.clock->Now();
    RETURN_IF_ERROR(Named((store_ ? DownloadFromStore : DownloadBlob)(
        pipelined_ ? &duplex_ : &blob_, OptionsOfTransfer(), session(), digest,
        bytes, path, cancel)));
    Account("down", bytes, start, down_);
    return absl::OkStatus();
  }

  void Shutdown() override {
    shutdown_ = true;
    MutexLock lock(&mu_);
    for (const auto& [context, channel] : calls_) context->TryCancel();
  }

  Traffic traffic() const override {
    return {.sent = traffic_.sent(), .received = traffic_.received()};
  }

  // CallerIdentity, for the transfers.
  std::string session() const override {
    MutexLock lock(&mu_);
    return session_;
  }
  Fencing fencing() const override { return guard_.current(); }
  absl::Status Observe(const Fencing& asked,
                       const v1::Fencing& reply) override {
    ASSIGN_OR_RETURN(const Fencing fencing, DecodeFencing(reply));
    return guard_.Observe(asked, fencing);
  }

 private:
  // Whether the coordinator answers a call at once, so that it measures the
  // link.
  enum class Timing { kNone, kRoundTrip };

  absl::Status Named(const absl::Status& status) const {
    return WithContext(status,
                       absl::StrCat("coordinator ", options_.coordinator));
  }

  template <typename Request, typename Response>
  using Method = grpc::Status (v1::Control::Stub::*)(grpc::ClientContext*,
                                                     const Request&, Response*);

  // A call that carries the session and whose reply is judged by its fencing.
  template <typename Request, typename Response>
  absl::Status CallInSession(Method<Request, Response> method, Request* request,
                             Response* response, absl::Duration deadline,
                             Timing timing = Timing::kNone) {
    const Fencing asked = guard_.current();
    request->set_session(session());
    EncodeFencing(asked, request->mutable_fencing());
    RETURN_IF_ERROR(Call(method, *request, response, deadline, timing));
    return Named(Observe(asked, response->fencing()));
  }

  template <typename Request, typename Response>
  absl::Status Call(Method<Request, Response> method, const Request& request,
                    Response* response, absl::Duration deadline,
                    Timing timing = Timing::kNone) {
    RETURN_IF_ERROR(Named(guard_.verdict()));
    const auto channel =
        control_.Get(deadline, [this] { return shutdown_.load(); });
    RETURN_IF_ERROR(Named(channel.status()));
    grpc::ClientContext context;
    {
      MutexLock lock(&mu_);
      if (shutdown_) return absl::CancelledError("shutting down");
      calls_.emplace(&context, channel->get());
    }
    SetTimeout(&context, deadline);
    const Instant start = options_.clock->Now();
    absl::Status status = FromGrpcStatus(
        (v1::Control::Stub(*channel).*method)(&context, request, response));
    const bool unanswered = absl::IsDeadlineExceeded(status);
    // A call without an answer may be standing behind this worker's transfer.
    if (timing == Timing::kRoundTrip && (status.ok() || unanswered))
      NoteRoundTrip(options_.clock->Now() - start);
    {
      MutexLock lock(&mu_);
      calls_.erase(&context);
      if (unanswered) Renew(*channel);
      // Nobody cancels these calls but Renew and Shutdown.
      if (status.code() == absl::StatusCode::kCancelled && !shutdown_) {
        status = absl::UnavailableError("the connection was dropped");
      }
    }
    traffic_.AddSent(WireBytes(request));
    if (status.ok()) traffic_.AddReceived(WireBytes(*response));
    return Named(status);
  }

  // Something on the way may swallow what is sent without closing: the next
  // call gets a new connection and those that wait on the old one end.
  void Renew(const std::shared_ptr<grpc::Channel>& failed)
      ABSL_EXCLUSIVE_LOCKS_REQUIRED(mu_) {
    for (const auto& [context, channel] : calls_) {
      if (channel == failed.get()) context->TryCancel();
    }
    if (!control_.Drop(failed)) return;
    DILOCO_LOG(WARNING) << "dropped the connection coordinator="
                        << options_.coordinator << " cause=\"no answer\"";
    blob_.Doubt();
    duplex_.Doubt();
  }

  // Says once why TLS fails. That is not final: the run may yet be restored.
  void ExplainHandshake(const absl::Status& status) {
    if (status.ok()) explained_ = false;
    if (explained_ || !absl::StrContains(
                          absl::AsciiStrToLower(status.message()), "handshake"))
      return;
    const absl::Status cause = ExplainTlsFailure(
        status, CredentialsInUse().get(), options_.coordinator);
    if (!absl::IsPermissionDenied(cause)) return;
    explained_ = true;
    DILOCO_LOG(WARNING) << Named(cause).message()
                        << ". If it has lost its state, restore a backup; this "
                           "worker keeps trying";
  }

  void NoteRoundTrip(absl::Duration took) {
    up_.NoteRoundTrip(took);
    down_.NoteRoundTrip(took);
    MutexLock lock(&mu_);
    last_round_trip_ = took;
  }

  BlobClientOptions OptionsOfTransfer() const {
    BlobClientOptions options = blob_options_;
    MutexLock lock(&mu_);
    options.zstd = zstd_;
    return options;
  }

  // What a transfer reached, for the log and as metrics.
  void Account(const char* direction, uint64_t bytes, Instant start,
               const Line& line) const {
    const double seconds = absl::ToDoubleSeconds(options_.clock->Now() - start);
    const double rate =
        seconds > 0 ? static_cast<double>(bytes) / seconds : 0.0;
    DILOCO_LOG(INFO) << direction << "loaded bytes=" << bytes
                     << absl::StrFormat(
                            " seconds=%.2f mb_per_second=%.2f connections=%d "
                            "pace_mb_per_second=%.2f",
                            seconds, rate / 1e6, line.used(),
                            line.pace() / 1e6);
    if (options_.metrics == nullptr) return;
    const Labels labels = {{"direction", direction}};
    options_.metrics
        ->AddGauge("diloco_worker_transfer_bytes_per_second",
                   "Mean throughput of the last transfer.", labels)
        ->Set(rate);
    options_.metrics
        ->AddGauge("diloco_worker_transfer_connections",
                   "Connections that carried the last transfer.", labels)
        ->Set(static_cast<double>(line.used()));
  }

  const GrpcPortOptions options_;
  FencingGuard guard_;
  TrafficCounter traffic_;
  StoreNews store_news_;
  RateLimiter limiter_;
  Line up_;
  Line down_;
  std::atomic<bool> shutdown_{false};
  BlobClientOptions blob_options_;
  BlobConnections blob_;
  // For downloads during an upload. On its connection, their requests and flow
  // control would wait behind its bytes.
  BlobConnections duplex_;
  Connection control_;
  std::atomic<bool> pipelined_ = false;
  std::atomic<bool> store_ = false;
  std::atomic<bool> explained_ = false;

  mutable Mutex mu_;
  std::string session_ ABSL_GUARDED_BY(mu_);
  std::string run_ ABSL_GUARDED_BY(mu_);
  bool zstd_ ABSL_GUARDED_BY(mu_) = false;
  absl::Duration beat_deadline_ ABSL_GUARDED_BY(mu_);
  absl::Duration last_round_trip_ ABSL_GUARDED_BY(mu_);
  std::map<grpc::ClientContext*, const grpc::Channel*> calls_
      ABSL_GUARDED_BY(mu_);
};

}  // namespace

absl::StatusOr<std::unique_ptr<CoordinatorPort>> MakeGrpcPort(
    GrpcPortOptions options) {
  const std::string& address = options.coordinator;
  const size_t colon = address.rfind(':');
  int port = 0;
  if (colon == std::string::npos || colon == 0 ||
      !absl::SimpleAtoi(address.substr(colon + 1), &port) || port < 1 ||
      port > 65535) {
    return absl::InvalidArgumentError(
        absl::StrCat("coordinator \"", address,
                     "\" must be host:port with a port from 1 to 65535, e.g. "
                     "10.0.0.5:7600"));
  }
  return std::unique_ptr<CoordinatorPort>(
      std::make_unique<GrpcPort>(std::move(options)));
}

}  // namespace diloco
