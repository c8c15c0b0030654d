#include "common/transfer/store_transfer.h"

#include <functional>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "absl/time/time.h"
#include "common/base/backoff.h"
#include "common/base/mutex.h"
#include "common/base/periodic_task.h"
#include "common/base/status_macros.h"
#include "common/bucket/slice_transfer.h"
#include "common/transfer/blob_download.h"
#include "common/wire/message_codec.h"
#include "diloco/v1/store.pb.h"

namespace diloco {
namespace {

// Between two questions whether validation has ended.
constexpr Backoff::Options kValidationPoll = {absl::Milliseconds(10),
                                              absl::Seconds(1), 1.25};
// The coordinator checks a slice that is asked for again. If it is sound, the
// link or a proxy did the damage, which may pass.
constexpr int kMostDamagedReads = 8;
// Shorter waits are scheduling.
constexpr absl::Duration kShortestWait = absl::Milliseconds(1);

// A transfer whose bytes go to or come from a store.
class StoreTransfer : public Transfer {
 public:
  StoreTransfer(Transport* transport, const TransferOptions& options, bool up,
                std::string what, uint64_t bytes, const TransferCancel& cancel)
      : Transfer(transport, options, std::move(what),
                 up ? "uploading" : "downloading", bytes, cancel),
        up_(up) {}

  // Call it whenever slices are about to move.
  SliceRoute route() {
    queue().StartStream();
    client_ = transport().StoreClient();
    doubted_ = transport().DoubtedFromNow();
    MutexLock lock(&mu_);
    passed_at_ = options().clock->Now();
    return {client_.get(), options().threads,
            [this](uint64_t bytes) { return Pass(bytes); }};
  }

  absl::Status Ask(Method method, const google::protobuf::Message& request,
                   google::protobuf::Message* response) const {
    RETURN_IF_ERROR(Connect());
    return Call(method, request, response);
  }

  // Passes on what the store did to the coordinator, with the next heartbeat.
  void Note(const absl::Status& outcome) const {
    if (options().store_news != nullptr && !cancelled())
      options().store_news->Note(up_, outcome);
  }

 private:
  bool SeemsDead() {
    MutexLock lock(&mu_);
    return doubted_() && options().clock->Now() - passed_at_ >= kLimitInDoubt;
  }

  bool Pass(uint64_t bytes) {
    if (bytes == 0) return !cancelled() && !SeemsDead();
    Count(up_ ? bytes : 0, up_ ? 0 : bytes);
    if (!up_ && options().store_news != nullptr)
      options().store_news->AddReceived(bytes);
    absl::Duration waited;
    bool is_last = false;
    {
      MutexLock lock(&mu_);
      ShowProgress(passed_ += bytes);
      is_last = passed_ >= Transfer::bytes();
      const Instant now = options().clock->Now();
      waited = now - std::exchange(passed_at_, now);
    }
    // The next upload need not wait for the store's answer.
    if (is_last) SetWaiting(false);
    const auto pause = [this](absl::Duration time) { return Pause(time); };
    return queue().PaceStream(bytes, waited >= kShortestWait, pause).ok();
  }

  const bool up_;
  // The client and the doubt check of the last route.
  std::shared_ptr<UrlClient> client_;
  std::function<bool()> doubted_;
  Mutex mu_;
  uint64_t passed_ ABSL_GUARDED_BY(mu_) = 0;
  Instant passed_at_ ABSL_GUARDED_BY(mu_);
};

absl::StatusOr<v1::SendSlicesResponse> ReportSlices(
    StoreTransfer& transfer, CallerIdentity* identity,
    v1::SendSlicesRequest request, const SliceReport& report) {
  const Fencing asked = identity->Identify(&request);
  for (const Digest& digest : report.digests)
    request.add_digests(digest.ToBytes());
  request.mutable_sent()->Add(report.sent.begin(), report.sent.end());
  v1::SendSlicesResponse response;
  RETURN_IF_ERROR(transfer.Ask(Method::kSendSlices, request, &response));
  RETURN_IF_ERROR(identity->Observe(asked, response.fencing()));
  return response;
}

absl::StatusOr<LocatedFile> DecodeLocated(
    const v1::LocateFileResponse& response) {
  LocatedFile located;
  if (response.digests().empty()) return located;
  ASSIGN_OR_RETURN(located.header.codec, ParseCodec(response.codec()));
  located.header.fragment = response.fragment();
  located.header.elements = static_cast<int64_t>(response.elements());
  for (const std::string& digest : response.digests()) {
    ASSIGN_OR_RETURN(located.digests.emplace_back(),
                     DecodeDigest("digest of a slice", digest));
  }
  located.urls.assign(response.urls().begin(), response.urls().end());
  return located;
}

}  // namespace

absl::StatusOr<UploadResult> UploadToStore(Transport* transport,
                                           const TransferOptions& options,
                                           CallerIdentity* identity,
                                           const v1::UpdateKey& key,
                                           const v1::UpdateValue& value,
                                           const ReadableFile& file,
                                           const TransferCancel& cancel) {
  StoreTransfer transfer(transport, options, /*up=*/true, NameOfUpload(key),
                         value.bytes(), cancel);
  ASSIGN_OR_RETURN(const Digest digest, DecodeDigest("digest", value.digest()));
  RETURN_IF_ERROR(transfer.AwaitTurnToAsk());
  SliceSender sender(file, digest);
  // A lost file is an error only if the coordinator still wants the update.
  sender.Prepare().IgnoreError();
  v1::SendSlicesRequest request;
  *request.mutable_key() = key;
  *request.mutable_value() = value;
  for (Backoff poll(kValidationPoll);;) {
    const auto reply =
        ReportSlices(transfer, identity, request, sender.report());
    if (reply.ok()) sender.Reported();
    if (!reply.ok()) {
      if (!IsTransient(reply.status())) return transfer.Named(reply.status());
      RETURN_IF_ERROR(transfer.PauseAfter(reply.status()));
    } else if (reply->verdict() == v1::VERDICT_QUEUED) {
      if (!sender.report().digests.empty()) transfer.SetWaiting(false);
      RETURN_IF_ERROR(transfer.Pause(poll.Next(transfer.Draw())));
    } else if (reply->verdict() == v1::VERDICT_SEND) {
      RETURN_IF_ERROR(transfer.Named(sender.Prepare()));
      std::vector<WantedSlice> wanted;
      for (const auto& slice : reply->wanted())
        wanted.push_back({slice.index(), slice.url()});
      if (!wanted.empty()) RETURN_IF_ERROR(transfer.AwaitTurnToSend());
      const absl::Status sent = sender.Send(transfer.route(), wanted);
      if (absl::IsInternal(sent)) return transfer.Named(sent);
      if (!wanted.empty()) transfer.Note(sent);
      // Whatever the store says, the next URLs are fresh. RESOURCE_EXHAUSTED
      // would be logged as a harmless wait for the coordinator.
      if (!sent.ok())
        RETURN_IF_ERROR(
            transfer.PauseAfter(absl::UnavailableError(sent.message())));
    } else {
      absl::StatusOr<UploadResult> result =
          FinalVerdict(reply->verdict(), reply->reason());
      RETURN_IF_ERROR(transfer.Named(result.status()));
      return result;
    }
  }
}

absl::Status DownloadFromStore(Transport* transport,
                               const TransferOptions& options,
                               const std::string& session, const Digest& digest,
                               uint64_t bytes, const std::string& path,
                               const TransferCancel& cancel) {
  StoreTransfer transfer(transport, options, /*up=*/false,
                         NameOfDownload(digest, path), bytes, cancel);
  absl::Status answer;  // The status of the coordinator's last reply.
  uint32_t reached = 0;
  int damaged = 0;  // The reads of that slice that found it missing or altered.
  const auto locate = [&](uint32_t first) -> absl::StatusOr<LocatedFile> {
    if (std::exchange(reached, first) < first) damaged = 0;
    v1::LocateFileRequest request;
    request.set_session(session);
    request.set_digest(digest.ToBytes());
    request.set_first(first);
    v1::LocateFileResponse response;
    answer = transfer.Ask(Method::kLocateFile, request, &response);
    RETURN_IF_ERROR(answer);
    return DecodeLocated(response);
  };
  // A worker's heartbeats keep its files in the store, and a tool has none.
  std::optional<PeriodicTask> renewal;
  if (session.empty()) {
    renewal.emplace(kRenewDownload, [&, begun = false]() mutable {
      if (!std::exchange(begun, true)) return;
      v1::LocateFileRequest request;
      request.set_digest(digest.ToBytes());
      request.set_first(kNoSlice);
      v1::LocateFileResponse response;
      transfer.Ask(Method::kLocateFile, request, &response).IgnoreError();
    });
  }
  SliceReceiver receiver(options.fs, path, digest);
  while (true) {
    const absl::StatusOr<bool> received =
        receiver.Receive(transfer.route(), locate);
    if (received.ok()) {
      if (*received) transfer.Note(absl::OkStatus());
      return *received ? absl::OkStatus()
                       : DownloadBlob(transport, options, session, digest,
                                      bytes, path, cancel);
    }
    const absl::Status& failure = received.status();
    const bool of_disk =
        absl::IsInternal(failure) || absl::IsResourceExhausted(failure);
    if (answer.ok() && !of_disk) transfer.Note(failure);
    const bool final =
        answer.ok()
            ? of_disk || absl::IsInvalidArgument(failure) ||
                  (absl::IsDataLoss(failure) && ++damaged == kMostDamagedReads)
            : !IsTransient(answer);
    if (final) return transfer.Named(failure);
    RETURN_IF_ERROR(transfer.PauseAfter(failure));
  }
}

}  // namespace diloco
