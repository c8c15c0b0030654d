#include "coordinator/versions/version_facts.h"

#include <algorithm>
#include <map>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "common/base/status_macros.h"
#include "coordinator/core/absence.h"
#include "coordinator/core/loss_verdict.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

// Of each of kCurvePoints stretches the last point with an evaluation, or the
// last one; and the newest of all.
std::vector<VersionFacts::Point> Thinned(
    const std::vector<VersionFacts::Point>& points) {
  if (points.size() <= kCurvePoints) return points;
  std::vector<VersionFacts::Point> kept;
  const uint64_t before_last = points.back().version - 1;
  auto next = points.begin();
  for (size_t i = 1; i < kCurvePoints; ++i) {
    std::optional<VersionFacts::Point> chosen;
    for (; next->version <= before_last * i / (kCurvePoints - 1); ++next) {
      if (next->eval_loss.has_value() || !chosen.has_value() ||
          !chosen->eval_loss.has_value())
        chosen = *next;
    }
    if (chosen.has_value()) kept.push_back(*chosen);
  }
  kept.push_back(points.back());
  return kept;
}

using Settings = std::vector<std::pair<std::string, std::string>>;

// Those of the run's creation; none where the file is gone.
Settings SettingsAtCreation(FileSystem* fs, const std::string& dir) {
  Settings settings;
  const absl::StatusOr<std::string> text =
      ReadFile(fs, JoinPath(dir, kSettingsFile));
  if (!text.ok()) return settings;
  for (absl::string_view line :
       absl::StrSplit(*text, '\n', absl::SkipEmpty())) {
    settings.push_back(absl::StrSplit(line, absl::MaxSplits(" = ", 1)));
  }
  return settings;
}

void Apply(const SettingsChanged& changed, Settings& settings) {
  for (const SettingsChanged::Change& change : changed.changes) {
    const auto known =
        std::find_if(settings.begin(), settings.end(),
                     [&](const auto& it) { return it.first == change.key; });
    if (known != settings.end()) {
      known->second = change.after;
    } else {
      settings.emplace_back(change.key, change.after);
    }
  }
}

VersionFacts FactsOf(const VersionHistory& history, const ModelVersion& model,
                     Settings settings) {
  const uint64_t version = model.version;
  VersionFacts facts;
  facts.version = version;
  facts.folded_tokens = history.first_tokens;
  facts.versions = model.fragments;
  std::vector<VersionFacts::Worker> workers(history.workers.size());
  uint64_t applied = 0;
  for (const auto& [theta_version, step] : history.made) {
    if (theta_version > version) break;
    for (; applied < step.settings; ++applied)
      Apply(history.settings[applied], settings);
    for (const auto& [worker, share] : step.members) {
      workers[worker].updates += share.updates;
      workers[worker].tokens += share.tokens;
    }
    if (step.mid_sync && theta_version < version) continue;
    facts.round = step.round;
    facts.curve.push_back({theta_version, step.folded_tokens, step.loss,
                           std::nullopt, step.round});
    if (const auto eval = history.evaluations.find(theta_version);
        eval != history.evaluations.end())
      facts.curve.back().eval_loss = eval->second.loss;
  }
  facts.settings = std::move(settings);
  facts.trunk = history.trunk;
  if (!facts.curve.empty()) {
    const std::vector<uint64_t>& tokens =
        history.made.at(facts.curve.back().version).source_tokens;
    for (const auto& [source, number] : history.sources) {
      if (number < tokens.size() && tokens[number] > 0)
        facts.sources[source] = tokens[number];
    }
  }
  if (!facts.curve.empty()) {
    facts.folded_tokens = facts.curve.back().folded_tokens;
  }
  facts.curve = Thinned(facts.curve);
  for (const auto& [name, number] : history.workers) {
    if (workers[number].updates > 0)
      facts.workers.push_back(
          {name, workers[number].updates, workers[number].tokens});
  }
  std::stable_sort(
      facts.workers.begin(), facts.workers.end(),
      [](const auto& a, const auto& b) { return a.tokens > b.tokens; });
  const auto after = history.evaluations.upper_bound(version);
  if (after != history.evaluations.begin()) {
    facts.evaluation = *std::prev(after);
  }
  return facts;
}

absl::Status CheckNotDiverged(const State& state, uint64_t newest) {
  const GuardVerdict verdict = Divergence(state);
  if (verdict.healthy()) return absl::OkStatus();
  const std::optional<LossSummary> losses = SummariseLosses(state);
  return absl::FailedPreconditionError(absl::StrCat(
      verdict.text,
      ". An export of this run must name its model, which only the operator "
      "can do: give dilococtl export ",
      losses.has_value() && losses->best.has_value()
          ? "--version best for the lowest validation loss"
          : "a --version from before the rise",
      ", or --version ", newest, " for the newest model regardless"));
}

}  // namespace

absl::StatusOr<VersionSource> SourceOf(FileSystem* fs, const std::string& dir,
                                       const JournalSummary& run,
                                       VersionStore& files,
                                       const std::optional<ModelName>& name,
                                       uint64_t newest, Instant pinned_until) {
  if (!name.has_value()) RETURN_IF_ERROR(CheckNotDiverged(run.state, newest));
  const ModelName wanted = name.value_or(newest);
  // An export needs no outer state, so it also works for some models that are
  // not whole. A refusal offers only those that are.
  const auto refusal = [&] {
    const auto whole =
        FindModel(wanted, run.state, WholeModels(files, files.AllRestorable()));
    return whole.ok() ? absl::NotFoundError("its files have just changed")
                      : whole.status();
  };
  const auto model = FindModel(wanted, run.state, files.Models());
  if (!model.ok()) return refusal();
  VersionSource source;
  source.facts = FactsOf(run.history, *model, SettingsAtCreation(fs, dir));
  std::optional<LossSummary>& losses = source.facts.losses;
  losses = SummariseLosses(run.state);
  // A model from before the best may have been validated on other data.
  for (const char* key : {"eval.shard", "eval.sets", "eval.tokens"}) {
    if (losses.has_value() && model->version < losses->best_version &&
        run.state.settings.accepted.contains(key))
      losses->best.reset();
  }
  std::string& warning = source.facts.warning;
  warning = MidSyncWarning(*model, run.state, files.Models());
  const std::string fading = FadingWarning(run.state, model->version);
  absl::StrAppend(&warning, warning.empty() || fading.empty() ? "" : "; ",
                  fading);
  for (uint32_t f = 0; f < source.facts.versions.size(); ++f) {
    absl::StatusOr<std::vector<VersionStore::Step>> steps =
        files.Resolve(f, std::nullopt, source.facts.versions[f], pinned_until);
    if (absl::IsNotFound(steps.status())) return refusal();
    RETURN_IF_ERROR(steps.status());
    source.files.push_back(*std::move(steps));
  }
  files.PinTogether(source.files, pinned_until);
  return source;
}

}  // namespace diloco
