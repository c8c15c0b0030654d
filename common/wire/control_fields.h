// Lists the fields of the control plane's messages, for both daemons. Decoding
// returns INVALID_ARGUMENT for a malformed digest, for too many metrics, and
// for an enum value that this build does not know. The receiver checks ranges.
// Fencing and settings also need message_codec.h and settings_codec.h.
#ifndef COMMON_WIRE_CONTROL_FIELDS_H_
#define COMMON_WIRE_CONTROL_FIELDS_H_

#include <map>
#include <string>

#include "absl/strings/str_cat.h"
#include "common/protocol/join.h"
#include "common/protocol/progress_report.h"
#include "common/protocol/remote_file.h"
#include "common/protocol/run_view.h"
#include "common/wire/value_fields.h"
#include "diloco/v1/control.pb.h"

namespace diloco {

inline absl::Status NewerThanThisBuild(absl::string_view what, int number) {
  return absl::InvalidArgumentError(
      absl::StrCat("the coordinator ", what, " ", number,
                   ", which this build does not know; update this program"));
}

DILOCO_FIELDS(OfferedSource, name, weight, files, tokens);
DILOCO_FIELDS(JoinCall, run, worker, attempt, previous_session, last_seen,
              settings_digest, fresh, take_over, data_tokens, max_token,
              data_files, tensors, sources, data_cursor, takes_text, trainer,
              data_digest);
DILOCO_FIELDS(JoinReply, fencing, session, settings,
              (settings_digest, CALLED, "settings digest"),
              (lease, AS, lease_ms), (beat_every, AS, beat_ms),
              settings_revision, data_end, data_numbers, data_stages);

// v1::Phase has the same order, after its unspecified value.
inline void ToWire(RunPhase from, v1::Phase* to) {
  *to = static_cast<v1::Phase>(v1::PHASE_WAITING + static_cast<int>(from));
}
inline absl::Status FromWire(v1::Phase from, RunPhase* to) {
  if (from < v1::PHASE_WAITING || from > v1::PHASE_FINISHED)
    return NewerThanThisBuild("is in phase", from);
  *to = static_cast<RunPhase>(from - v1::PHASE_WAITING);
  return absl::OkStatus();
}
DILOCO_FIELDS(FragmentView, fragment, version,
              (digest, CALLED, "digest of a fragment"), open_round,
              (change_digest, CALLED, "digest of a change"), change_bytes);
DILOCO_FIELDS(LeaseView, round, base_version, steps, delivered, window_steps,
              progress, progress_step, last, due_step, round_steps, fragment,
              (base_digest, CALLED, "base digest of a lease"),
              (deadline_left, AS, deadline_ms), overlap, take_after, merge_lead,
              eager);
DILOCO_FIELDS(EvalView, version, slice, first_window, windows, versions,
              (shard_digest, CALLED, "evaluation shard"), shard_bytes);
DILOCO_FIELDS(DataView, revoked, grants, shards);
inline void ToWire(Standstill from, v1::NoticeCauses::Standstill* to) {
  *to = static_cast<v1::NoticeCauses::Standstill>(from);
}
inline absl::Status FromWire(v1::NoticeCauses::Standstill from,
                             Standstill* to) {
  if (v1::NoticeCauses::Standstill_IsValid(from))
    *to = static_cast<Standstill>(from);
  return absl::OkStatus();
}
DILOCO_FIELDS(NoticeCauses, standstill, news);
DILOCO_FIELDS(WithdrawnPart, fragment, round);
DILOCO_FIELDS(SiteLosses, first, first_version, best, best_version, newest,
              newest_version);
DILOCO_FIELDS(RunView, fencing, revision, phase, fragments, leases, evals,
              probe, data, drain, notice, folded_tokens, settings_revision,
              settings, causes, withdrawn, refused_round, site_eval,
              site_losses, stopping);

using MetricFields =
    google::protobuf::RepeatedPtrField<v1::ProgressReport::Metric>;
inline void ToWire(const std::map<std::string, double>& from,
                   MetricFields* to) {
  for (const auto& [name, value] : from) {
    v1::ProgressReport::Metric* const metric = to->Add();
    metric->set_name(name);
    metric->set_value(value);
  }
}
inline absl::Status FromWire(const MetricFields& from,
                             std::map<std::string, double>* to) {
  constexpr int kMost = 32;
  constexpr size_t kLongestName = 64;
  for (const v1::ProgressReport::Metric& metric : from) {
    if (from.size() > kMost || metric.name().size() > kLongestName) {
      return absl::InvalidArgumentError(absl::StrCat(
          "a heartbeat takes at most ", kMost,
          " metrics, with names of at most ", kLongestName, " bytes"));
    }
    (*to)[metric.name()] = metric.value();
  }
  return absl::OkStatus();
}
DILOCO_FIELDS(ProbeReport, version, first_window, windows, loss_sum, tokens);
DILOCO_FIELDS(WindowReport, round, (leased_steps, AS, window_step),
              (steps, AS, unsent_steps), (tokens, AS, unsent_tokens), version,
              (digest, CALLED, "digest of a fragment"), fragment);
DILOCO_FIELDS(Offer, round, parts);
DILOCO_FIELDS(TextReport, ready, failed, trouble);
DILOCO_FIELDS(ProgressReport, state, round, window_step, unsent_steps,
              unsent_tokens, version, (digest, CALLED, "digest of the copy"),
              others, loss, grad_norm, lr, step_seconds, mfu,
              device_memory_bytes, device_memory_total_bytes, ranks,
              encode_seconds, download_seconds, apply_seconds, inner_steps,
              tokens, skipped_steps, train_seconds, transfer_seconds,
              wait_seconds, bytes_sent, bytes_received, data_wanted, metrics,
              probe, store_bytes_received, store_errors, store_trouble,
              (peer, APART), data_repeats, gpu_trouble, checkpoint_trouble,
              offer, sync_round, sync_seconds, discarded_seconds, text);

inline void ToWire(bool image, v1::FileKind* to) {
  *to = image ? v1::FILE_KIND_IMAGE : v1::FILE_KIND_UPDATE;
}
inline absl::Status FromWire(v1::FileKind from, bool* image) {
  *image = from == v1::FILE_KIND_IMAGE;
  if (*image || from == v1::FILE_KIND_UPDATE) return absl::OkStatus();
  return NewerThanThisBuild("names a file of kind", from);
}
DILOCO_FIELDS(RemoteFile, (image, AS, kind), version, bytes,
              (digest, CALLED, "digest of a file"),
              (result_digest, CALLED, "digest of a version"));

}  // namespace diloco

#endif  // COMMON_WIRE_CONTROL_FIELDS_H_
