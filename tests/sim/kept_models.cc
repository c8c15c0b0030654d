// Checks that the models which a simulated run keeps are whole.
#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "coordinator/offline/replay.h"
#include "tests/sim/simulation.h"

namespace diloco::sim {
namespace {

absl::Status Rebuild(RunArchive& archive, const ModelVersion& model) {
  const std::vector<ModelVersion> listed =
      WholeModels(archive.versions(), archive.versions().AllRestorable());
  ASSIGN_OR_RETURN(const ModelVersion found,
                   FindModel(model.version, archive.state(), listed));
  if (found.fragments != model.fragments)
    return absl::InternalError("its number names other fragments");
  for (uint32_t f = 0; f < model.fragments.size(); ++f) {
    ASSIGN_OR_RETURN(const FragmentValues values,
                     ValuesAt(archive, f, model.fragments[f]));
    if (DigestOfValues(values.theta) != archive.DigestOf(f, model.fragments[f]))
      return absl::InternalError("it has another digest");
  }
  return absl::OkStatus();
}

}  // namespace

absl::Status Simulation::CheckCadence(const State& state) const {
  const Cadence every = state.kept.every.value_or(Cadence());
  if (every.count == 0 || every.in_rounds) return absl::OkStatus();
  for (uint64_t version = 0; version <= state.newest.version;
       version += KeepEvery() * state.fragments.size()) {
    // A rollback into a sync shifts the rounds' ends, and may skip one.
    if (state.parts > 1 && rolled_into_.contains(version / state.parts))
      continue;
    const auto kept = state.kept.lasting.lower_bound(version);
    if (kept == state.kept.lasting.end() ||
        kept->first >= version + state.parts)
      return absl::NotFoundError(
          absl::StrCat("version ", version, " of keep.every is not kept"));
  }
  return absl::OkStatus();
}

void Simulation::CheckKeptModels() {
  if (store_ != nullptr || rotten_ || !oracle_->broken().empty()) return;
  const auto archive = RunArchive::Read(coordinator_fs_.get(), state_dir_);
  if (!archive.ok()) return;  // CheckJournal judges that.
  absl::Status status = CheckCadence((*archive)->state());
  for (const KeptModel& kept : (*archive)->state().kept.Promised()) {
    status.Update(
        WithContext(Rebuild(**archive, kept.model), "kept " + kept.Describe()));
  }
  if (!status.ok()) oracle_->Break(std::string(status.message()));
}

}  // namespace diloco::sim
