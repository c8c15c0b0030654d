#include "common/bucket/store_trial.h"

#include "absl/functional/function_ref.h"
#include "common/base/clock.h"

namespace diloco {
namespace {

constexpr absl::Duration kLongestTrial = absl::Seconds(10);
// Less than this may only have reached the buffers of this machine.
constexpr uint64_t kLeastTrialBytes = 1 << 20;
// No slice is larger: it has up to 2^23 values of four bytes.
constexpr uint64_t kMostTrialBytes = 64 << 20;

absl::StatusOr<std::optional<double>> TimeTransfer(
    uint64_t bytes, absl::FunctionRef<absl::Status(const Flow&)> transfer) {
  if (bytes > kMostTrialBytes)
    return absl::InvalidArgumentError(
        "the coordinator offers too large a slice");
  const Instant begin = Clock::Real()->Now();
  uint64_t moved = 0;
  absl::Status status = transfer([&](uint64_t passed) {
    moved += passed;
    // Only a transfer that moves is cut off, so one that hangs still fails.
    return passed == 0 || moved < kLeastTrialBytes || moved >= bytes ||
           Clock::Real()->Now() - begin < kLongestTrial;
  });
  if (absl::IsAlreadyExists(status)) return std::nullopt;
  if (!status.ok() && !absl::IsCancelled(status)) return status;
  return static_cast<double>(moved) /
         absl::ToDoubleSeconds(Clock::Real()->Now() - begin);
}

}  // namespace

absl::StatusOr<std::optional<double>> TryDownload(UrlClient& client,
                                                  const StoreTrial& trial) {
  return TimeTransfer(trial.download.bytes, [&](const Flow& flow) {
    return FetchSlice(client, trial.download, flow).status();
  });
}

absl::StatusOr<std::optional<double>> TryUpload(UrlClient& client,
                                                const StoreTrial& trial) {
  return TimeTransfer(trial.upload_bytes, [&](const Flow& flow) {
    return client.Create(trial.upload_url,
                         std::string(trial.upload_bytes, '\0'), flow);
  });
}

}  // namespace diloco
