#include "common/rpc/heartbeat_codec.h"

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/rpc/message_codec.h"

namespace diloco {
namespace {

constexpr int kMostMetrics = 32;
constexpr size_t kLongestMetricName = 64;

}  // namespace

// clang-format off
#define DILOCO_HEARTBEAT_FIELDS(X)                                        \
  X(state) X(round) X(window_step) X(unsent_steps) X(unsent_tokens)       \
  X(version) X(loss) X(grad_norm) X(lr) X(step_seconds) X(mfu)            \
  X(device_memory_bytes) X(device_memory_total_bytes) X(encode_seconds)   \
  X(download_seconds) X(apply_seconds) X(inner_steps) X(tokens)           \
  X(skipped_steps) X(train_seconds) X(transfer_seconds) X(wait_seconds)   \
  X(data_wanted) X(ranks)
// clang-format on

void EncodeWorkerStatus(const WorkerStatus& from, v1::ProgressReport* to) {
#define DILOCO_ENCODE(field) to->set_##field(from.field);
  DILOCO_HEARTBEAT_FIELDS(DILOCO_ENCODE)
#undef DILOCO_ENCODE
  if (from.digest.has_value()) to->set_digest(from.digest->ToBytes());
  for (const auto& [name, value] : from.metrics) {
    v1::ProgressReport::Metric* metric = to->add_metrics();
    metric->set_name(name);
    metric->set_value(value);
  }
}

absl::Status DecodeWorkerStatus(const v1::ProgressReport& from,
                                WorkerStatus* to) {
#define DILOCO_DECODE(field) to->field = from.field();
  DILOCO_HEARTBEAT_FIELDS(DILOCO_DECODE)
#undef DILOCO_DECODE
  ASSIGN_OR_RETURN(to->digest,
                   DecodeOptionalDigest("digest of the copy", from.digest()));
  for (const v1::ProgressReport::Metric& metric : from.metrics()) {
    if (from.metrics_size() > kMostMetrics ||
        metric.name().size() > kLongestMetricName) {
      return absl::InvalidArgumentError(absl::StrCat(
          "a heartbeat takes at most ", kMostMetrics,
          " metrics, with names of at most ", kLongestMetricName, " bytes"));
    }
    to->metrics[metric.name()] = metric.value();
  }
  return absl::OkStatus();
}

}  // namespace diloco
