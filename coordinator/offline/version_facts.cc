#include "coordinator/offline/version_facts.h"

#include <algorithm>
#include <map>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_split.h"
#include "common/base/status_macros.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

// Of a fragment: whether the files that are there lead to each version.
std::vector<bool> Reachable(const State& state, const VersionStore& store,
                            uint32_t fragment) {
  const auto there = [&store](const FileRef& file) {
    return file.bytes > 0 && store.Find(file.digest).has_value();
  };
  std::vector<bool> reachable;
  const uint64_t newest = state.fragments[fragment].version;
  for (uint64_t version = 0; version <= newest; ++version) {
    const VersionEntry files = store.Version(fragment, version);
    const bool before = version > 0 && reachable.back();
    reachable.push_back(there(files.theta_image) ||
                        (before && there(files.blob)));
  }
  return reachable;
}

// "0, 8, 16 to 21".
std::string VersionsThere(const JournalSummary& run,
                          const VersionStore& store) {
  std::vector<std::vector<bool>> reachable;
  for (uint32_t f = 0; f < run.state.fragments.size(); ++f) {
    reachable.push_back(Reachable(run.state, store, f));
  }
  const auto there = [&](uint64_t version) {
    const std::vector<uint64_t> versions = run.history.VersionsAt(version);
    for (uint32_t f = 0; f < versions.size(); ++f) {
      if (versions[f] >= reachable[f].size() || !reachable[f][versions[f]]) {
        return false;
      }
    }
    return true;
  };
  std::vector<std::string> ranges;
  const uint64_t newest = ThetaVersion(run.state);
  for (uint64_t first = 0; first <= newest; ++first) {
    if (!there(first)) continue;
    uint64_t last = first;
    while (last < newest && there(last + 1)) ++last;
    ranges.push_back(first == last ? absl::StrCat(first)
                                   : absl::StrCat(first, " to ", last));
    first = last;
  }
  return ranges.empty() ? "none" : absl::StrJoin(ranges, ", ");
}

// Of each of kCurvePoints stretches the last point with an evaluation, or the
// last one; and the newest of all.
std::vector<VersionFacts::Point> Thinned(
    const std::vector<VersionFacts::Point>& points) {
  if (points.size() <= kCurvePoints) return points;
  std::vector<VersionFacts::Point> kept;
  const size_t before_last = points.size() - 1;
  for (size_t i = 0; i + 1 < kCurvePoints; ++i) {
    const size_t begin = before_last * i / (kCurvePoints - 1);
    size_t chosen = before_last * (i + 1) / (kCurvePoints - 1) - 1;
    for (size_t at = chosen + 1; at-- > begin;) {
      if (!points[at].eval_loss.has_value()) continue;
      chosen = at;
      break;
    }
    kept.push_back(points[chosen]);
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

VersionFacts FactsOf(const VersionHistory& history, uint64_t version,
                     Settings settings) {
  VersionFacts facts;
  facts.version = version;
  facts.folded_tokens = history.first_tokens;
  facts.versions = history.VersionsAt(version);
  std::vector<VersionFacts::Worker> workers(history.workers.size());
  uint64_t applied = 0;
  for (const auto& [theta_version, step] : history.made) {
    if (theta_version > version) break;
    for (; applied < step.settings; ++applied)
      Apply(history.settings[applied], settings);
    for (const auto& [worker, tokens] : step.members) {
      ++workers[worker].updates;
      workers[worker].tokens += tokens;
    }
    facts.curve.push_back(
        {theta_version, step.folded_tokens, step.loss, std::nullopt});
    if (const auto eval = history.evaluations.find(theta_version);
        eval != history.evaluations.end())
      facts.curve.back().eval_loss = eval->second.loss;
  }
  facts.settings = std::move(settings);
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

}  // namespace

absl::StatusOr<VersionSource> SourceOf(FileSystem* fs, const std::string& dir,
                                       const JournalSummary& run,
                                       VersionStore& files,
                                       std::optional<uint64_t> version,
                                       Instant pinned_until) {
  const uint64_t newest = ThetaVersion(run.state);
  const uint64_t wanted = version.value_or(newest);
  if (wanted > newest) {
    return absl::NotFoundError(absl::StrCat("there is no version ", wanted,
                                            ": the newest is ", newest));
  }
  VersionSource source;
  source.facts = FactsOf(run.history, wanted, SettingsAtCreation(fs, dir));
  for (uint32_t f = 0; f < source.facts.versions.size(); ++f) {
    absl::StatusOr<std::vector<VersionStore::Step>> steps =
        files.Resolve(f, std::nullopt, source.facts.versions[f], pinned_until);
    if (absl::IsNotFound(steps.status())) {
      return absl::NotFoundError(absl::StrCat(
          "version ", wanted,
          " is no longer kept; these are: ", VersionsThere(run, files)));
    }
    RETURN_IF_ERROR(steps.status());
    source.files.push_back(*std::move(steps));
  }
  return source;
}

}  // namespace diloco
