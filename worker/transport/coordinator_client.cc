#include "worker/transport/coordinator_client.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/transfer/blob_download.h"
#include "common/transfer/blob_upload.h"
#include "common/transfer/store_transfer.h"
#include "common/transfer/text_download.h"
#include "common/wire/value_fields.h"
#include "worker/transport/port_codec.h"

namespace diloco {
namespace {

// A long poll is given this much longer than the wait it asks for.
constexpr absl::Duration kPollSlack = absl::Seconds(15);
// A heartbeat that is not answered within two intervals, and twice the time
// that the last one took, means a dead connection.
constexpr int kBeatsToAnswer = 2;

}  // namespace

CoordinatorClient::CoordinatorClient(
    ClientOptions options,
    const std::function<std::unique_ptr<Transport>(bool bulk)>& connect)
    : options_(std::move(options.transfer)),
      metrics_(options.metrics),
      up_(options_.clock, options_.threads, options.bulk_rate),
      down_(options_.clock, options_.threads, options.bulk_rate),
      control_(connect(false)),
      bulk_(connect(true)),
      duplex_(connect(true)),
      pipeline_{connect(true)},
      beat_deadline_(options_.control_deadline) {
  options_.traffic = &traffic_;
  options_.store_news = &store_news_;
  options_.shutdown = &shutdown_;
}

absl::Status CoordinatorClient::Call(Method method,
                                     const google::protobuf::Message& request,
                                     google::protobuf::Message* response,
                                     absl::Duration deadline) {
  RETURN_IF_ERROR(Named(guard_.verdict()));
  RETURN_IF_ERROR(Named(control_->Connect(deadline, {&shutdown_, nullptr})));
  if (shutdown_) return absl::CancelledError("shutting down");
  const Instant start = options_.clock->Now();
  const absl::Status status =
      control_->Call(method, request, response, deadline, &control_calls_);
  const bool unanswered = absl::IsDeadlineExceeded(status);
  // The coordinator answers ReportProgress and ResolveFragment at once, so
  // these calls measure the link. A call without an answer may be standing
  // behind this worker's transfer. In a pipeline every ResolveFragment does,
  // and would slow a link that is just busy.
  if ((method == Method::kReportProgress ||
       (method == Method::kResolveFragment && !pipelined_)) &&
      (status.ok() || unanswered)) {
    const absl::Duration took = options_.clock->Now() - start;
    const bool idle = up_.IdleSince(start) && down_.IdleSince(start);
    up_.AddCall(took, idle);
    down_.AddCall(took, idle);
    MutexLock lock(&mu_);
    last_round_trip_ = took;
  }
  if (unanswered) {
    DILOCO_LOG(WARNING) << "dropped the connection coordinator="
                        << options_.peer << " cause=\"no answer\"";
    up_.ForgetRanges();
    down_.ForgetRanges();
    bulk_->Doubt();
    duplex_->Doubt();
    pipeline_.calls->Doubt();
  }
  traffic_.AddSent(WireBytes(request));
  if (status.ok()) traffic_.AddReceived(WireBytes(*response));
  return Named(status);
}

template <typename Request, typename Response>
absl::Status CoordinatorClient::CallInSession(Method method, Request* request,
                                              Response* response,
                                              absl::Duration deadline) {
  const Fencing asked = Identify(request);
  RETURN_IF_ERROR(Call(method, *request, response, deadline));
  return Named(Observe(asked, response->fencing()));
}

absl::StatusOr<JoinReply> CoordinatorClient::Join(const JoinCall& call) {
  guard_.Remember(call.last_seen);
  const Fencing asked = guard_.current();
  v1::JoinRequest request;
  EncodeJoin(call, &request);
  if (!call.last_seen.lineage.empty())
    EncodeFencing(guard_.LastSeen(call.last_seen), request.mutable_last_seen());
  v1::JoinResponse response;
  RETURN_IF_ERROR(
      Call(Method::kJoin, request, &response, options_.control_deadline));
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

absl::StatusOr<RunView> CoordinatorClient::Watch(uint64_t known_revision,
                                                 absl::Duration max_wait) {
  max_wait = std::clamp(max_wait, absl::ZeroDuration(), kMaxLongPoll);
  v1::WatchRequest request;
  request.set_known_revision(known_revision);
  request.set_max_wait_ms(
      static_cast<uint64_t>(absl::ToInt64Milliseconds(max_wait)));
  v1::RunView response;
  RETURN_IF_ERROR(CallInSession(Method::kWatch, &request, &response,
                                max_wait + kPollSlack));
  absl::StatusOr<RunView> view = DecodeView(response);
  if (!view.ok()) return Named(view.status());
  return view;
}

absl::StatusOr<uint64_t> CoordinatorClient::Report(
    const ProgressReport& report) {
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
      CallInSession(Method::kReportProgress, &request, &response, deadline);
  if (!sent.ok()) store_news_.GiveBack(news);
  RETURN_IF_ERROR(sent);
  return response.revision();
}

absl::StatusOr<std::vector<RemoteFile>> CoordinatorClient::Resolve(
    uint32_t fragment, std::optional<uint64_t> have_version) {
  v1::ResolveRequest request;
  request.set_fragment(fragment);
  if (have_version.has_value()) request.set_have_version(*have_version);
  v1::ResolveResponse response;
  RETURN_IF_ERROR(CallInSession(Method::kResolveFragment, &request, &response,
                                options_.control_deadline));
  absl::StatusOr<std::vector<RemoteFile>> files = DecodeFiles(response);
  if (!files.ok()) return Named(files.status());
  return files;
}

absl::Status CoordinatorClient::ReportEval(uint64_t version, uint32_t slice,
                                           double loss_sum, uint64_t tokens) {
  v1::EvalReport request;
  request.set_version(version);
  request.set_slice(slice);
  request.set_loss_sum(loss_sum);
  request.set_tokens(tokens);
  v1::EvalReply response;
  return CallInSession(Method::kReportEval, &request, &response,
                       options_.control_deadline);
}

absl::Status CoordinatorClient::Leave(const std::string& reason) {
  v1::LeaveRequest request;
  request.set_reason(reason);
  v1::LeaveResponse response;
  return CallInSession(Method::kLeave, &request, &response,
                       options_.control_deadline);
}

absl::StatusOr<UploadOutcome> CoordinatorClient::Upload(
    const UpdateOffer& offer, const ReadableFile& file,
    const CancelFlag& cancel) {
  v1::UpdateKey key;
  v1::UpdateValue value;
  {
    MutexLock lock(&mu_);
    EncodeOffer(offer, run_, &key, &value);
  }
  TransferOptions options = options_;
  options.zstd = zstd_;
  options.queue = &up_;
  LinkUse use = {options_.clock->Now(), {}};
  options.use = &use;
  if (pipelined_) {
    options.pipeline = &pipeline_;
    options.rank = offer.round << 32 | offer.fragment;
  }
  absl::StatusOr<UploadResult> result = (store_ ? UploadToStore : UploadBlob)(
      bulk_.get(), options, this, key, value, file, cancel);
  if (!result.ok()) return Named(result.status());
  UploadOutcome outcome;
  outcome.reason = result->reason;
  if (result->verdict == v1::VERDICT_LATE) {
    outcome.kind = UploadOutcome::Kind::kLate;
  } else if (result->verdict == v1::VERDICT_REFUSED) {
    outcome.kind = UploadOutcome::Kind::kRefused;
  }
  Account("up", offer.bytes, use, up_);
  return outcome;
}

absl::Status CoordinatorClient::Download(const Digest& digest, uint64_t bytes,
                                         const std::string& path,
                                         const CancelFlag& cancel) {
  TransferOptions options = options_;
  options.zstd = zstd_;
  options.queue = &down_;
  LinkUse use = {options_.clock->Now(), {}};
  options.use = &use;
  const absl::Status status = (store_ ? DownloadFromStore : DownloadBlob)(
      (pipelined_ ? duplex_ : bulk_).get(), options, session(), digest, bytes,
      path, cancel);
  if (status.ok()) Account("down", bytes, use, down_);
  return Named(status);
}

absl::StatusOr<std::string> CoordinatorClient::ReadText(
    const TextRange& range, const CancelFlag& cancel) {
  v1::ReadTextRequest request;
  ToWire(range, &request);
  request.set_session(session());
  TransferOptions options = options_;
  options.queue = &down_;
  absl::StatusOr<std::string> text =
      DownloadText(duplex_.get(), std::move(options), request, cancel);
  RETURN_IF_ERROR(Named(text.status()));
  return text;
}

void CoordinatorClient::Shutdown() {
  shutdown_ = true;
  control_calls_.End();
}

std::string CoordinatorClient::session() const {
  MutexLock lock(&mu_);
  return session_;
}

absl::Status CoordinatorClient::Observe(const Fencing& asked,
                                        const v1::Fencing& reply) {
  ASSIGN_OR_RETURN(const Fencing fencing, DecodeFencing(reply));
  return guard_.Observe(asked, fencing);
}

absl::Status CoordinatorClient::Named(const absl::Status& status) const {
  if (status.ok()) return status;
  return WithContext(status, absl::StrCat("coordinator ", options_.peer));
}

void CoordinatorClient::Account(const char* direction, uint64_t bytes,
                                const LinkUse& use,
                                const LinkQueue& queue) const {
  const LinkControl control = queue.control();
  // A store's streams use no lanes.
  const size_t connections = std::max<size_t>(1, use.lanes.count());
  const double seconds =
      absl::ToDoubleSeconds(options_.clock->Now() - use.start);
  const double rate = seconds > 0 ? static_cast<double>(bytes) / seconds : 0.0;
  DILOCO_LOG(DEBUG) << direction << "loaded bytes=" << bytes
                    << absl::StrFormat(
                           " seconds=%.2f mb_per_second=%.2f connections=%d "
                           "pace_mb_per_second=%.2f",
                           seconds, rate / 1e6, connections,
                           (store_ ? control.stream_pace : control.pace) / 1e6);
  if (metrics_ == nullptr) return;
  const Labels labels = {{"direction", direction}};
  metrics_
      ->AddGauge("diloco_worker_transfer_bytes_per_second",
                 "Mean throughput of the last transfer.", labels)
      ->Set(rate);
  metrics_
      ->AddGauge("diloco_worker_transfer_connections",
                 "Connections that carried the last transfer.", labels)
      ->Set(static_cast<double>(connections));
}

}  // namespace diloco
