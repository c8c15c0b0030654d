#include "worker/sync/trainer.h"

#include <functional>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "common/base/status_macros.h"

namespace diloco {

absl::Status Trainer::ExportState(const StateSink& sink) {
  if (ranks() == 1) RETURN_IF_ERROR(sink(kAnchorBuffer, values()));
  RETURN_IF_ERROR(sink(
      kLocalBuffer,
      {layout().elements, std::bind_front(&Replica::ReadParameters, replica)}));
  const std::vector<std::string> names = replica->optimizer_buffers();
  for (size_t i = 0; i < names.size(); ++i) {
    RETURN_IF_ERROR(
        sink(names[i], {layout().elements,
                        std::bind_front(&Replica::ReadOptimizer, replica, i)}));
  }
  for (const Held& held : AllHeld()) {
    if (ranks() > 1 || held.name == kAnchorBuffer) continue;
    RETURN_IF_ERROR(sink(held.name, held.values));
  }
  return absl::OkStatus();
}

absl::Status Trainer::ImportState(absl::string_view name,
                                  const Values& values) {
  if (name == kAnchorBuffer || IsFragmentBuffer(name)) {
    return Restore(name, values);
  }
  if (values.size() != layout().elements) {
    return absl::InvalidArgumentError(
        absl::StrCat("trainer state \"", name, "\" has ", values.size(),
                     " values, the model's layout has ", layout().elements));
  }
  if (name == kLocalBuffer) {
    return values.ForEachPiece(
        std::bind_front(&Replica::WriteParameters, replica));
  }
  const std::vector<std::string> names = replica->optimizer_buffers();
  for (size_t i = 0; i < names.size(); ++i) {
    if (name != names[i]) continue;
    return values.ForEachPiece(
        std::bind_front(&Replica::WriteOptimizer, replica, i));
  }
  return absl::InvalidArgumentError(
      absl::StrCat("trainer state has no buffer \"", name,
                   "\"; known: anchor, local, ", absl::StrJoin(names, ", ")));
}

}  // namespace diloco
