#include "coordinator/runtime/data_findings.h"

#include <algorithm>
#include <map>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"
#include "common/data/fingerprint.h"
#include "coordinator/core/absence.h"
#include "coordinator/core/data_balance.h"
#include "coordinator/core/mixture.h"
#include "coordinator/runtime/mixture_findings.h"

namespace diloco {
namespace {

constexpr uint64_t kLongAbsence = 10;  // The threshold, in rounds.
constexpr char kTrainedBeforeFork[] =
    " was trained on before this run was forked, and starts again";

using FindingList = std::vector<HealthFinding>;

// A large pool would otherwise fill the status with one cause.
FindingList FirstFew(FindingList findings) {
  constexpr size_t kMost = 4;
  if (findings.size() <= kMost) return findings;
  absl::StrAppend(&findings[kMost - 1].text, " (likewise for ",
                  findings.size() - kMost, " more)");
  findings.resize(kMost);
  return findings;
}

// Returns how to make the run wait for one more worker, unless it does already.
std::string WaitAdvice(const Policy& policy, const State& state) {
  const auto here = std::ranges::count_if(state.workers, [](const auto& entry) {
    return entry.second.membership == Membership::kActive;
  });
  if (here < policy.min_updates) return "";
  return absl::StrCat(". To wait for it, set sync.min_updates to ", here + 1);
}

FindingList Absences(const Policy& policy, const State& state) {
  FindingList findings;
  if (state.finished) {
    const std::string fading = FadingWarning(state, state.newest.version);
    if (!fading.empty())
      findings.push_back({HealthFinding::kAbsentSite, "", fading});
    return findings;
  }
  const uint32_t to_come = SitesYetToCome(state);
  if (to_come > 0 && state.fragments[0].version >= kLongAbsence) {
    findings.push_back(
        {HealthFinding::kAbsentSite, "",
         absl::StrCat("the run has trained for ", state.fragments[0].version,
                      " rounds without ", to_come, " of the ",
                      state.guard.expected_workers, " workers of join.expected",
                      WaitAdvice(policy, state))});
  }
  for (const auto& [name, rounds] : RoundsWithoutText(state)) {
    const WorkerState& worker = state.workers.at(name);
    if (rounds < kLongAbsence || HasOnlyDroppedFiles(policy, worker)) continue;
    findings.push_back(
        {HealthFinding::kAbsentSite, name,
         absl::StrCat(
             "the text of worker ", name, " has been missing for ", rounds,
             " rounds",
             worker.membership == Membership::kActive
                 ? ", although it is connected. See its log for why no update "
                   "of it counts"
                 : absl::StrCat(WaitAdvice(policy, state),
                                ". To stop expecting it, run dilococtl evict ",
                                name, "; --undo lets it join again"))});
  }
  return findings;
}

FindingList LeasedRepeats(const Policy& policy, const State& state) {
  for (const auto& [index, place] : state.data.files) {
    if (IsDropped(policy, index)) continue;
    const DataFile& file = (*policy.files)[index];
    if (place.epoch > 0) {
      return {RepeatingData(
          "", absl::StrCat(Printable(file.name),
                           " has run out, and is in epoch ", place.epoch + 1))};
    }
    if (std::ranges::binary_search(state.data.trained_files,
                                   Fingerprint(file.digest)))
      return {RepeatingData("", Printable(file.name) + kTrainedBeforeFork)};
  }
  return {};
}

// A map from a file's fingerprint to the workers that have trained on it.
using FileReaders = std::map<uint64_t, std::vector<std::string>>;

std::string WhyRepeats(const State& state, const std::string& name,
                       FileReaders& readers) {
  const WorkerState& worker = state.workers.at(name);
  const DataStage& stage = worker.stages.back();
  const std::vector<std::string> own =
      DrawPlan(worker.stages).Repeats(worker.data_end / stage.seq_len);
  if (!own.empty()) return own.front();
  for (const StageSource& source : stage.sources) {
    for (const uint64_t file : source.files) {
      if (std::ranges::binary_search(state.data.trained_files, file))
        return Printable(source.name) + kTrainedBeforeFork;
      for (const std::string& other : readers[file]) {
        if (other == name) continue;
        return absl::StrCat("worker ", other, " has also drawn from ",
                            Printable(source.name),
                            ", in another order. Give each worker its own "
                            "shard, or use data.assignment: leased");
      }
    }
  }
  return "";
}

FindingList LocalRepeats(const State& state) {
  FileReaders readers;
  for (const auto& [name, worker] : state.workers) {
    for (const DrawPlan::Use& use : SourceUses(worker)) {
      if (use.drawn == 0) continue;
      for (const uint64_t file : use.source.files)
        readers[file].push_back(name);
    }
  }
  FindingList findings;
  for (const auto& [name, worker] : state.workers) {
    if (worker.stages.empty() || worker.rounds_missed >= kLongAbsence) continue;
    const std::string cause = WhyRepeats(state, name, readers);
    if (!cause.empty()) findings.push_back(RepeatingData(name, cause));
  }
  return findings;
}

}  // namespace

HealthFinding RepeatingData(const std::string& worker,
                            const std::string& cause) {
  return {HealthFinding::kRepeatingData, worker,
          absl::StrCat("the data ",
                       worker.empty() ? "" : "of worker " + worker + " ",
                       "repeats: ", cause)};
}

std::vector<HealthFinding> DataFindings(const Policy& policy,
                                        const State& state) {
  FindingList findings = FirstFew(Absences(policy, state));
  for (HealthFinding& finding : FirstFew(MixtureFindings(policy, state)))
    findings.push_back(std::move(finding));
  if (policy.files != nullptr)
    std::ranges::move(LeasedRepeats(policy, state),
                      std::back_inserter(findings));
  std::ranges::move(FirstFew(LocalRepeats(state)),
                    std::back_inserter(findings));
  return findings;
}

}  // namespace diloco
