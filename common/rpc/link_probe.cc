#include "common/rpc/link_probe.h"

#include <algorithm>
#include <atomic>
#include <future>
#include <map>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/backoff.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/random_source.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/rpc/connection.h"
#include "common/rpc/status_codec.h"
#include "common/rpc/tls.h"
#include "common/security/tls_probe.h"
#include "common/wire/message_codec.h"
#include "diloco/v1/access.grpc.pb.h"

namespace diloco {
namespace {

// A worker gives its heartbeat this long, and two round trips.
constexpr absl::Duration kHeartbeatDeadline = absl::Seconds(4);
// A call of this size fills whole packets, as a worker's join does.
constexpr uint64_t kLargeCallBytes = 16 << 10;
// gRPC ends connections and calls when a server's buffers are full, as they are
// when several sites measure their links at once. A dead address looks the
// same, so there are only a few retries.
constexpr int kRetriesIfUnavailable = 3;
// A busy coordinator frees a place only some seconds after a measurement ends
// (BufferQuota), and others may be waiting too. These retries take at least
// half a minute.
constexpr int kRetriesIfBusy = 15;

class LinkProber {
 public:
  enum class Direction { kUp, kDown };

  explicit LinkProber(const ProbeTarget& target)
      : target_(target),
        credentials_(target.credentials ? &*target.credentials : nullptr),
        connection_(target.address, ChannelKind::kBulk, credentials_) {}

  absl::Status Connect() {
    const auto channel = connection_.Get();
    RETURN_IF_ERROR(
        ExplainTlsFailure(channel.status(), credentials_, target_.address));
    stub_ = v1::Access::NewStub(*channel);
    return absl::OkStatus();
  }

  absl::StatusOr<v1::ProbeReply> Call(absl::Duration deadline,
                                      Direction direction = Direction::kUp,
                                      uint64_t bytes = 0) {
    v1::ProbeRequest request;
    if (direction == Direction::kUp) {
      request.mutable_padding()->resize(bytes);
    } else {
      request.set_reply_bytes(bytes);
    }
    return Send(std::move(request), deadline);
  }

  absl::StatusOr<StoreTrial> AskForStoreTrial(std::string& text_locations) {
    v1::ProbeRequest request;
    request.set_store(true);
    ASSIGN_OR_RETURN(const v1::ProbeReply reply,
                     Send(std::move(request), kControlDeadline));
    text_locations = reply.text_locations();
    if (!reply.has_store()) return StoreTrial();
    const v1::ProbeReply::StoreTrial& trial = reply.store();
    ASSIGN_OR_RETURN(
        const Digest digest,
        DecodeDigest("digest of a slice", trial.download_digest()));
    return StoreTrial{{trial.download_url(), trial.download_bytes(), digest},
                      trial.upload_url(),
                      trial.upload_bytes()};
  }

  absl::StatusOr<v1::ProbeReply> Send(v1::ProbeRequest request,
                                      absl::Duration deadline) {
    request.set_secret(target_.secret);
    grpc::ClientContext context;
    SetTimeout(&context, deadline);
    v1::ProbeReply reply;
    const grpc::Status status =
        target_.secret.empty()
            ? stub_->Probe(&context, request, &reply)
            : stub_->ProbeWithToken(&context, request, &reply);
    RETURN_IF_ERROR(ExplainTlsFailure(FromGrpcStatus(status), credentials_,
                                      target_.address));
    return reply;
  }

  absl::Status CheckLargePackets(Direction direction) {
    absl::Status status =
        Call(kControlDeadline, direction, kLargeCallBytes).status();
    if (!absl::IsDeadlineExceeded(status)) return status;
    return absl::DeadlineExceededError(
        absl::StrCat("it answers small calls, but ", kLargeCallBytes >> 10,
                     " KiB ", direction == Direction::kUp ? "to" : "from",
                     " it timed out; ", kMtuAdvice));
  }

  absl::StatusOr<double> Rate(Direction direction) {
    const Instant begin = Clock::Real()->Now();
    std::atomic<uint64_t> moved = 0;
    // Calls start small, so that a slow link is done in time too.
    const auto keep_calling = [&]() -> absl::Status {
      uint64_t bytes = kFirstBytes;
      do {
        RETURN_IF_ERROR(Call(absl::Minutes(1), direction, bytes).status());
        moved += bytes;
        bytes = std::min(2 * bytes, kMaxChunkBytes);
      } while (moved < kEnoughBytes &&
               Clock::Real()->Now() - begin < kEnoughTime);
      return absl::OkStatus();
    };
    std::vector<std::future<absl::Status>> callers(kCallsInFlight);
    for (auto& caller : callers)
      caller = std::async(std::launch::async, keep_calling);
    for (auto& caller : callers) RETURN_IF_ERROR(caller.get());
    return static_cast<double>(moved) /
           absl::ToDoubleSeconds(Clock::Real()->Now() - begin);
  }

 private:
  static constexpr size_t kCallsInFlight = 8;
  static constexpr uint64_t kFirstBytes = 32 << 10, kEnoughBytes = 64 << 20;
  static constexpr absl::Duration kEnoughTime = absl::Seconds(2);

  const ProbeTarget& target_;
  const Credentials* const credentials_;
  Connection connection_;
  std::unique_ptr<v1::Access::Stub> stub_;
};

absl::StatusOr<LinkReport> Measure(LinkProber& prober) {
  const Instant first = Clock::Real()->Now();
  RETURN_IF_ERROR(prober.Call(kControlDeadline).status());
  const Instant asked = Clock::Real()->Now();
  ASSIGN_OR_RETURN(
      const v1::ProbeReply reply,
      prober.Call(std::min(kControlDeadline,
                           kHeartbeatDeadline + 2 * (asked - first))));
  LinkReport report;
  report.round_trip = Clock::Real()->Now() - asked;
  report.clock_ahead = Clock::Real()->WallTime() - report.round_trip / 2 -
                       absl::FromUnixMillis(reply.unix_ms());
  report.invited_name = reply.invitation().name();
  report.invited_role = reply.invitation().role();
  report.token_expires = reply.invitation().expires();
  RETURN_IF_ERROR(prober.CheckLargePackets(LinkProber::Direction::kUp));
  RETURN_IF_ERROR(prober.CheckLargePackets(LinkProber::Direction::kDown));
  ASSIGN_OR_RETURN(report.up, prober.Rate(LinkProber::Direction::kUp));
  report.tcp = ReportBusiestConnection();
  ASSIGN_OR_RETURN(report.down, prober.Rate(LinkProber::Direction::kDown));
  report.store = prober.AskForStoreTrial(report.text_locations);
  return report;
}

int RetriesAfter(absl::StatusCode code) {
  if (code == absl::StatusCode::kUnavailable) return kRetriesIfUnavailable;
  return code == absl::StatusCode::kResourceExhausted ? kRetriesIfBusy : 0;
}

}  // namespace

absl::StatusOr<LinkReport> ProbeLink(const ProbeTarget& target) {
  Backoff backoff({.initial = absl::Seconds(1)});
  std::map<absl::StatusCode, int> retries;
  while (true) {
    LinkProber prober(target);
    RETURN_IF_ERROR(prober.Connect());
    absl::StatusOr<LinkReport> report = Measure(prober);
    const absl::StatusCode code = report.status().code();
    if (++retries[code] > RetriesAfter(code) ||
        WaitForShutdown(backoff.Next(Draw(RandomBytes)))) {
      return report;
    }
  }
}

}  // namespace diloco
