#include "coordinator/service/admin_codec.h"

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/utf8.h"
#include "common/base/version.h"
#include "common/wire/control_fields.h"
#include "common/wire/message_codec.h"
#include "coordinator/api/control_codec.h"
#include "coordinator/export/description.h"
#include "coordinator/export/schedule_fields.h"
#include "coordinator/store/fact_codec.h"

namespace diloco {

DILOCO_FIELDS(WorkerReport, name, membership, refusal, draining, peer,
              (since_heard, AS, seconds_since_heard), rounds_folded,
              tokens_folded, (progress, APART), leased, delivered,
              (upload_seconds, APART), validation);
DILOCO_FIELDS(StatusReport::Fragment, (open_round, AS, round), version, digest,
              (open_for, AS, open_seconds), (deadline, AS, deadline_seconds),
              leased, delivered, folding, opened_because, late,
              (awaited, APART), (due_step, APART));
DILOCO_FIELDS(DataBalance, folded, held, away, returned);
DILOCO_FIELDS(DataReach, epoch, windows, left, unreachable, text, unprepared);
DILOCO_FIELDS(StatusReport::Data, (balance, FLAT), (reach, FLAT), files,
              window_tokens);
DILOCO_FIELDS(StatusReport, fencing, run, phase, phase_reason, folded_tokens,
              train_tokens, batch_tokens, parameters, (fragments, AS, rounds),
              (workers, APART), (eval, APART), (bytes_per_token, APART),
              (bulk_bytes_received, AS, bytes_received),
              (bulk_bytes_sent, AS, bytes_sent), (uptime, AS, uptime_seconds),
              last_sequence, (not_ready, AS, not_ready_reason),
              (reserved_bytes, APART), settings_digest, settings_revision,
              (health, APART), data, whole_rounds, idle_guards, schedule,
              sources, (newest, APART), kept_share, seconds_left, interval,
              interval_reason, (losses, APART));
DILOCO_FIELDS(SettingsReport, fencing, revision, in_force, accepted);

void EncodeStatus(const StatusReport& report, v1::StatusResponse* out) {
  ToWire(report, out);
  out->set_build(BuildVersion());
  if (report.whole_rounds) {
    out->mutable_newest()->set_version(report.newest.version);
    out->mutable_newest()->set_round(report.newest.round);
  }
  out->set_ready(report.not_ready.empty());
  uint32_t fragment = 0;
  for (v1::RoundStatus& round : *out->mutable_rounds())
    round.set_fragment(fragment++);
  for (const WorkerReport& worker : report.workers) {
    v1::WorkerStatus* to = out->add_workers();
    ToWire(worker, to);
    EncodeProgress(worker.progress, to->mutable_progress());
    if (worker.progress.step_seconds > 0) {
      to->set_tokens_per_second(static_cast<double>(report.batch_tokens) /
                                worker.progress.step_seconds);
    }
  }
  if (report.eval.has_value()) {
    EncodeEval(report.eval->version,
               {report.eval->loss, report.eval->tokens, report.eval->sets},
               report.bytes_per_token, out->mutable_eval());
  }
  if (report.losses.has_value())
    EncodeLosses(*report.losses, out->mutable_losses());
  for (const HealthFinding& finding : report.health) {
    v1::StatusResponse::HealthFinding* to = out->add_health();
    to->set_kind(HealthFinding::kNames[finding.kind]);
    to->set_worker(finding.worker);
    to->set_text(Printable(finding.text));
  }
}

void EncodeEvents(const EventsOutcome& outcome, size_t max_bytes,
                  v1::EventsResponse* out) {
  EncodeFencing(outcome.fencing, out->mutable_fencing());
  out->set_oldest_sequence(outcome.oldest_sequence);
  size_t bytes = 0;
  for (const EventReport& event : outcome.events) {
    v1::AdminEvent encoded;
    encoded.set_sequence(event.sequence);
    if (event.wall_time.has_value()) {
      encoded.set_unix_ms(absl::ToUnixMillis(*event.wall_time));
    }
    DILOCO_CHECK(encoded.mutable_record()->ParseFromString(
        EncodeFact(event.fact).payload));
    // Of use to nobody but the screen.
    if (encoded.record().has_update_committed()) {
      encoded.mutable_record()->mutable_update_committed()->clear_sketch();
    }
    if (event.status.has_value()) {
      EncodeStatus(*event.status, encoded.mutable_status());
    }
    bytes += encoded.ByteSizeLong();
    if (bytes > max_bytes && out->events_size() > 0) return;
    *out->add_events() = std::move(encoded);
  }
}

absl::StatusOr<SettingsChange> DecodeSettingsChange(
    const v1::ChangeSettingsRequest& request, const std::string& peer) {
  SettingsChange change;
  change.decay_tokens = request.decay_tokens();
  change.by = request.by().empty() ? peer : request.by();
  change.reason = request.reason();
  if (request.restart_schedule() && request.keep_rate()) {
    return absl::InvalidArgumentError(
        "choose one of --keep-rate and --restart-schedule");
  }
  if (request.restart_schedule()) change.schedule = NewSchedule::kAlways;
  if (request.keep_rate()) change.schedule = NewSchedule::kNever;
  for (const v1::SettingValue& value : request.values()) {
    if (!change.values.emplace(value.key(), value.value()).second) {
      return absl::InvalidArgumentError(
          absl::StrCat(value.key(), " is given twice"));
    }
  }
  if (change.values.empty() == (change.decay_tokens == 0)) {
    return absl::InvalidArgumentError(
        "a change must give either settings or the length of the decay");
  }
  return change;
}

void EncodeOutcome(const SettingsOutcome& changed, bool dry_run,
                   v1::AdminReply* out) {
  std::string message;
  for (const SettingsChanged::Change& change : changed.changes) {
    absl::StrAppend(&message, message.empty() ? "" : ", ", change.key, " ",
                    change.before, " -> ", change.after,
                    change.at_once
                        ? " at once"
                        : absl::StrCat(" from round ", changed.from_round));
  }
  if (changed.reopens) message += "; the run continues";
  if (changed.restarts_schedule)
    message += "; a new learning-rate schedule begins";
  out->set_message(dry_run ? message + " (dry run: nothing was changed)"
                           : absl::StrCat(message, " (settings revision ",
                                          changed.revision, ")"));
  if (changed.schedule.has_value()) {
    ToWire(changed.schedule->schedule, out->mutable_schedule());
    ToWire(changed.schedule->warnings, out->mutable_warnings());
  }
  if (!changed.warning.empty()) out->add_warnings(changed.warning);
}

void EncodeSettings(const SettingsReport& report, v1::SettingsResponse* out) {
  ToWire(report, out);
}

}  // namespace diloco
