#include "worker/simulate/port_values.h"

namespace diloco {

ProgressReport ProgressOf(const ProgressReport& report,
                          const CoordinatorPort::Traffic& traffic) {
  ProgressReport progress = report;
  progress.bytes_sent += traffic.sent;
  progress.bytes_received += traffic.received;
  return progress;
}

UploadOutcome OutcomeOf(UploadVerdict::Kind kind, const std::string& reason) {
  switch (kind) {
    case UploadVerdict::Kind::kLate:
      return {UploadOutcome::Kind::kLate, reason};
    case UploadVerdict::Kind::kRefused:
      return {UploadOutcome::Kind::kRefused, reason};
    default:
      return {UploadOutcome::Kind::kAccepted, reason};
  }
}

std::vector<RemoteFile> FilesOf(const ResolveOutcome& outcome) {
  return outcome.steps;
}

RunView ViewOf(const RunView& outcome, const std::optional<FileRef>& shard) {
  RunView view = outcome;
  const auto name_shard = [file = shard.value_or(FileRef{})](EvalView& eval) {
    eval.shard_digest = file.digest;
    eval.shard_bytes = file.bytes;
  };
  for (EvalView& eval : view.evals) name_shard(eval);
  if (!shard.has_value()) view.probe.reset();
  if (view.probe.has_value()) name_shard(*view.probe);
  return view;
}

}  // namespace diloco
