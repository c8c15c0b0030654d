#include "worker/sync/replica_trainer.h"

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/status_macros.h"

namespace diloco {

absl::Status ReplicaTrainer::ExportState(const StateSink& sink) {
  RETURN_IF_ERROR(sink("anchor", anchors_.values()));
  const PageBuffer copy(layout_.elements);
  RETURN_IF_ERROR(replica_->ReadParameters(0, copy.span()));
  RETURN_IF_ERROR(sink("local", copy.span()));
  const std::vector<std::string> names = replica_->optimizer_buffers();
  for (size_t i = 0; i < names.size(); ++i) {
    RETURN_IF_ERROR(replica_->ReadOptimizer(i, 0, copy.span()));
    RETURN_IF_ERROR(sink(names[i], copy.span()));
  }
  return absl::OkStatus();
}

absl::Status ReplicaTrainer::ImportState(absl::string_view name,
                                         absl::Span<const float> values) {
  if (std::ssize(values) != layout_.elements) {
    return absl::InvalidArgumentError(
        absl::StrCat("trainer state \"", name, "\" has ", values.size(),
                     " values, the model's layout has ", layout_.elements));
  }
  if (name == "anchor") {
    anchors_.Restore(0, values);
    return absl::OkStatus();
  }
  if (name == "local") return replica_->WriteParameters(0, values);
  const std::vector<std::string> names = replica_->optimizer_buffers();
  for (size_t i = 0; i < names.size(); ++i) {
    if (name == names[i]) return replica_->WriteOptimizer(i, 0, values);
  }
  return absl::InvalidArgumentError(
      absl::StrCat("trainer state has no buffer \"", name,
                   "\"; known: anchor, local, ", absl::StrJoin(names, ", ")));
}

}  // namespace diloco
