#include "worker/runtime/checkpointer.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"

namespace diloco {

Checkpointer::Checkpointer(AgentSession& session, InnerSteps& steps,
                           Outbox& outbox)
    : s_(session),
      steps_(steps),
      outbox_(outbox),
      store_(session.options.fs, session.options.scratch,
             session.options.share_holders),
      writer_(&store_, session.options.threads) {}

absl::Status Checkpointer::Open(const std::string& lineage) {
  ASSIGN_OR_RETURN(checkpoint_, store_.LoadNewest());
  if (checkpoint_.has_value() && checkpoint_->header.lineage != lineage) {
    // A directory has no lineage once its finished run has freed it.
    if (!lineage.empty()) {
      DILOCO_LOG(WARNING) << "ignoring a checkpoint from another run";
    }
    checkpoint_.reset();
  }
  ASSIGN_OR_RETURN(
      record_,
      store_.LoadRecordAfter(
          checkpoint_.has_value() ? checkpoint_->header.sequence : 0, lineage));
  // A damaged record is reported as an empty one.
  rewrites_records_ = record_.has_value() && record_->lineage.empty();
  if (!found_any()) return absl::OkStatus();
  // The totals are restored before the first heartbeat, so they never decrease.
  const CheckpointHeader& newest =
      record_.has_value() ? *record_ : checkpoint_->header;
  ProgressReport& progress = s_.progress;
  progress.tokens = newest.totals.tokens;
  progress.skipped_steps = newest.totals.skipped_steps;
  progress.train_seconds = newest.totals.train_seconds;
  progress.transfer_seconds = newest.totals.transfer_seconds;
  progress.wait_seconds = newest.totals.wait_seconds;
  progress.bytes_sent = newest.totals.bytes_sent;
  progress.bytes_received = newest.totals.bytes_received;
  progress.inner_steps = newest.inner_steps;
  // The saved step time lets an open round admit this worker at once.
  progress.step_seconds = newest.step_seconds;
  if (found_current()) writer_.set_durable_steps(newest.inner_steps);
  return absl::OkStatus();
}

void Checkpointer::ForgetFound() {
  checkpoint_.reset();
  record_.reset();
}

absl::Status Checkpointer::Restore() {
  const RunSettings& settings = s_.joined.settings;
  bool resumes = found_current();
  // A later update has counted, as after the loss of a newer checkpoint, or the
  // data was leased to others. To resume would count that work twice.
  if (resumes && checkpoint_->header.data_cursor * settings.train.seq_len <
                     s_.joined.data_end) {
    DILOCO_LOG(WARNING)
        << "the checkpoint's data has been "
        << (settings.leased_data ? "reassigned" : "trained on since")
        << "; this worker keeps its optimiser's state and downloads the global "
           "model worker="
        << s_.options.worker;
    resumes = false;
  }
  if (checkpoint_.has_value()) RETURN_IF_ERROR(Import(*checkpoint_, !resumes));
  if (checkpoint_.has_value() && record_.has_value() &&
      record_->inner_steps > checkpoint_->header.inner_steps) {
    DILOCO_LOG(WARNING) << "the optimiser's state is "
                        << record_->inner_steps -
                               checkpoint_->header.inner_steps
                        << " steps older than this worker's last update worker="
                        << s_.options.worker;
  }
  // A cold optimiser in a run that has moved on starts with a ramp.
  steps_.set_ramp_left(checkpoint_.has_value()
                           ? checkpoint_->header.ramp_steps_left
                           : settings.join_ramp_steps);
  if (resumes) {
    Resume(checkpoint_->header);
  } else {
    StartWithoutModel();
  }
  ForgetFound();
  last_checkpoint_ = s_.options.clock->Now();
  return absl::OkStatus();
}

absl::Status Checkpointer::Import(const Checkpoint& checkpoint,
                                  bool optimizer_only) {
  const CheckpointHeader& header = checkpoint.header;
  const size_t fragments = s_.layout.fragments.size();
  if (header.layout_digest != s_.joined.settings.layout_digest) {
    return absl::FailedPreconditionError(absl::StrCat(
        s_.options.scratch,
        " holds a checkpoint of another model; remove it to join afresh"));
  }
  if (header.local.fragments.size() != fragments) {
    return absl::DataLossError(absl::StrCat(
        s_.options.scratch, " holds a checkpoint of ",
        header.local.fragments.size(), " fragments, the model's layout has ",
        fragments, "; remove it to join afresh"));
  }
  ShareHolders* const holders = s_.options.share_holders;
  const bool loaded =
      holders != nullptr &&
      holders->LoadOwn(header.sequence, header.shares, optimizer_only);
  for (const NamedBuffer& buffer : checkpoint.buffers) {
    if (loaded && header.shares.Holds(buffer.first)) continue;
    if (!optimizer_only || IsOptimizerBuffer(buffer.first)) {
      RETURN_IF_ERROR(s_.trainer->ImportState(buffer.first, buffer.second));
    }
  }
  s_.trainer->set_optimizer_steps(header.optimizer_steps);
  return absl::OkStatus();
}

void Checkpointer::Resume(const CheckpointHeader& header) {
  steps_.Seek(header.data_cursor);
  const bool exact = s_.joined.settings.merge == MergeMode::kExact;
  std::vector<RoundMachine::SavedUpdate> updates;
  for (uint32_t i = 0; i < s_.digests.size(); ++i) {
    outbox_.spooled(i) = header.spooled[i];
    s_.digests[i] = s_.trainer->AnchorDigest(i);
    updates.push_back({header.spooled[i].value_or(SpooledUpdate{}).round,
                       exact && s_.trainer->HasKept(i)});
  }
  s_.machine.Restored(header.local, updates);
  const HeldFragment& held = s_.local.fragments[s_.FragmentAtWork()];
  DILOCO_LOG(INFO) << "resuming from a checkpoint version="
                   << ThetaVersion(s_.local) << " round=" << held.window.round
                   << " window_step=" << held.window.steps_done
                   << " inner_steps=" << header.inner_steps;
}

void Checkpointer::StartWithoutModel() {
  const RunSettings& settings = s_.joined.settings;
  // Data that was aggregated is not drawn again, whatever this worker lost.
  steps_.Seek(
      std::max(steps_.cursor(), s_.joined.data_end / settings.train.seq_len));
  s_.machine.SetProbeDue(settings.join_probe && !found_current());
  if (!record_.has_value()) return;
  // The last update may still be counted. Where data is leased, the coordinator
  // keeps that account.
  if (!settings.leased_data) {
    steps_.Seek(std::max(steps_.cursor(), record_->data_cursor));
  }
  DILOCO_LOG(INFO)
      << "resuming after the last update, from the newest global model worker="
      << s_.options.worker << " data_position=" << steps_.position()
      << " optimizer_steps=" << s_.trainer->optimizer_steps();
}

CheckpointHeader Checkpointer::MakeHeader() const {
  const ProgressReport& progress = s_.progress;
  CheckpointHeader header;
  header.run = s_.joined.settings.run;
  header.lineage = s_.joined.fencing.lineage;
  header.settings_digest = s_.joined.settings_digest;
  header.layout_digest = s_.joined.settings.layout_digest;
  header.data_cursor = steps_.cursor();
  header.inner_steps = progress.inner_steps;
  header.optimizer_steps = s_.trainer->optimizer_steps();
  header.ramp_steps_left = steps_.ramp_left();
  header.step_seconds = progress.step_seconds;
  const CoordinatorPort::Traffic traffic = s_.options.port->traffic();
  header.totals = {
      .tokens = progress.tokens,
      .skipped_steps = progress.skipped_steps,
      .train_seconds = progress.train_seconds,
      .transfer_seconds = progress.transfer_seconds,
      .wait_seconds = progress.wait_seconds,
      .bytes_sent = progress.bytes_sent + traffic.sent,
      .bytes_received = progress.bytes_received + traffic.received};
  return header;
}

std::function<absl::Status()> Checkpointer::PrepareRecord(uint32_t fragment) {
  CheckpointHeader header = MakeHeader();
  // The parts of a sync are taken at one step, so one record serves them all.
  if (!s_.Pipelined() || fragment == 0 || !outdated_ || rewrites_records_ ||
      sync_record_->inner_steps != header.inner_steps)
    sync_record_ = std::make_shared<SyncRecord>(header.inner_steps);
  outdated_ = true;
  // A process that resumes from here mostly finds the update sent.
  const size_t end = s_.Pipelined() ? s_.layout.fragments.size() : fragment + 1;
  for (uint32_t f = fragment; f < end; ++f) {
    header.totals.bytes_sent += PartFileBytes(s_.joined.settings.UpCodec(f),
                                              s_.layout.fragments[f].elements);
  }
  return [record = sync_record_,
          write = store_.PrepareRecord(fragment,
                                       std::move(header))]() -> absl::Status {
    if (!record->durable) RETURN_IF_ERROR(write());
    record->durable = true;
    return absl::OkStatus();
  };
}

// A worker that has not passed its probe must start cold again.
bool Checkpointer::MaySave() const {
  return s_.HoldsAll() && !s_.local.probe_due;
}

bool Checkpointer::HasAllSteps() const {
  return !outdated_ && writer_.durable_steps() == s_.progress.inner_steps;
}

bool Checkpointer::IsSaved() { return writer_.Wait().ok() && HasAllSteps(); }

absl::Status Checkpointer::Start(uint64_t bytes_to_send, bool from_copy) {
  CheckpointHeader header = MakeHeader();
  header.totals.bytes_sent += bytes_to_send;
  header.local = s_.local;
  std::vector<NamedBuffer> buffers;
  RETURN_IF_ERROR(s_.trainer->ExportState(
      [&](absl::string_view name, const Values& values) {
        buffers.emplace_back(name, values);
        return absl::OkStatus();
      }));
  for (uint32_t i = 0; i < s_.layout.fragments.size(); ++i) {
    header.spooled.push_back(outbox_.spooled(i));
  }
  const Instant begin = s_.options.clock->Now();
  writer_.Start(header, buffers, from_copy);
  paused_ = s_.options.clock->Now() - begin;
  outdated_ = false;
  last_checkpoint_ = s_.options.clock->Now();
  return absl::OkStatus();
}

absl::Status Checkpointer::Save(uint64_t bytes_to_send) {
  if (!MaySave()) return absl::OkStatus();
  // The caller waits anyway, so a copy would gain nothing.
  RETURN_IF_ERROR(Start(bytes_to_send, /*from_copy=*/false));
  return WithContext(writer_.Wait(), "checkpoint");
}

absl::Status Checkpointer::SaveForRestore() {
  RETURN_IF_ERROR(Save());
  ASSIGN_OR_RETURN(checkpoint_, store_.LoadNewest());
  if (checkpoint_.has_value() &&
      checkpoint_->header.inner_steps == s_.progress.inner_steps) {
    return absl::OkStatus();
  }
  return absl::DataLossError(absl::StrCat(
      "the checkpoint that was just written cannot be read back; check the "
      "disk of ",
      s_.options.scratch));
}

absl::Status Checkpointer::SaveIfDue() {
  asked_ = s_.options.checkpoint_requested() || asked_;
  s_.progress.checkpoint_trouble =
      std::string(writer_.LastOutcome().message().substr(0, 1 << 10));
  // The interval counts from the end of a write, so that a slow disk can rest.
  if (writer_.busy()) last_checkpoint_ = s_.options.clock->Now();
  const bool due =
      !HasAllSteps() && s_.options.clock->Now() - last_checkpoint_ >=
                            std::max(s_.options.checkpoint_every, 20 * paused_);
  // A checkpoint cannot hold an update that is still being spooled.
  if (!(due || asked_) || outbox_.spooling() || writer_.busy() || !MaySave()) {
    return absl::OkStatus();
  }
  if (std::exchange(asked_, false)) {
    DILOCO_LOG(INFO) << "checkpoint requested worker=" << s_.options.worker
                     << " inner_steps=" << s_.progress.inner_steps;
  }
  return Start(0, /*from_copy=*/true);
}

}  // namespace diloco
