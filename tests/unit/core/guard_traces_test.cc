// Replays the losses of real runs through the guards.
#include <cstdlib>
#include <set>

#include "absl/strings/str_split.h"
#include "common/io/file_system.h"
#include "coordinator/core/loss_verdict.h"
#include "tests/support/catch.h"
#include "tests/support/source_path.h"
#include "tests/unit/core/watched_run.h"

namespace diloco {
namespace {

struct TraceScore {
  Names false_pauses, missed, silent;
  int runs = 0;
};

double TraceNumber(absl::string_view word) {
  return std::strtod(std::string(word).c_str(), nullptr);
}

void ReplayRound(WatchedRun& run, absl::string_view line, double scale) {
  std::map<std::string, double> losses;
  std::map<uint64_t, std::vector<WatchedRun::SetLoss>> evaluations;
  for (const absl::string_view word : absl::StrSplit(line, ' ')) {
    const std::string rest(word.substr(1));
    const Names parts = absl::StrSplit(word, absl::ByAnyChar(":="));
    if (word[0] == '+') {
      run.Arrive(rest, run.state.workers.contains(rest) ? 0 : rest[0]);
    } else if (word[0] == '*') {
      run.Arrive(rest, 1000 + run.state.revision);
    } else if (word[0] == '-') {
      run.Leave(rest);
    } else if (word[0] == '@') {
      evaluations[std::stoul(rest)];
    } else if (word[0] == ':') {
      evaluations.rbegin()->second.push_back({parts[1],
                                              100 * (1 + std::stoul(parts[2])),
                                              scale * TraceNumber(parts[3])});
    } else {
      losses[parts[0]] = scale * TraceNumber(parts[1]);
    }
  }
  if (!losses.empty()) run.After(1, losses);
  for (const auto& [version, sets] : evaluations) run.Evaluate(version, sets);
}

// With a `scale`, the runs have no vocabulary, and their losses are multiplied.
TraceScore ScoreTraces(std::optional<double> scale) {
  const absl::StatusOr<std::string> file =
      ReadFile(FileSystem::Posix(), testing::GoldenPath("guards/traces.txt"));
  REQUIRE(file.ok());
  TraceScore score;
  const Names traces = absl::StrSplit(*file, "\nrun ");
  for (size_t i = 1; i < traces.size(); ++i, ++score.runs) {
    const Names lines = absl::StrSplit(traces[i], '\n', absl::SkipEmpty());
    const Names head = absl::StrSplit(lines[0], ' ');
    WatchedRun run(scale.has_value() ? 0 : std::stoul(head[2]));
    bool paused = false, advised = false;
    for (size_t round = 1; round < lines.size(); ++round) {
      ReplayRound(run, lines[round], scale.value_or(1));
      paused |= !Divergence(run.state).healthy();
      advised |= !ValidationRising(run.state).healthy();
    }
    const bool sick = head[1] == "pause";
    if (head[1] == "run" && paused) score.false_pauses.push_back(head[0]);
    if (sick && !paused) score.missed.push_back(head[0]);
    if ((sick || head[1] == "tell") && !paused && !advised)
      score.silent.push_back(head[0]);
  }
  return score;
}

TEST_CASE("no healthy trace pauses, and few sick ones are missed") {
  const TraceScore score = ScoreTraces(std::nullopt);
  CAPTURE(score.missed, score.silent);
  CHECK(score.runs == 78);
  CHECK(score.false_pauses == Names{});
  CHECK(score.missed.size() <= 8);
  CHECK(score.silent.size() <= 3);
}

TEST_CASE("without a vocabulary, the scale of the losses does not matter") {
  const TraceScore plain = ScoreTraces(1);
  CAPTURE(plain.missed);
  CHECK(plain.false_pauses == Names{});
  CHECK(plain.missed.size() <= 10);
  for (const double scale : {1.0 / 4096, 4096.0}) {
    const TraceScore scaled = ScoreTraces(scale);
    CHECK(scaled.false_pauses == Names{});
    CHECK(scaled.missed == plain.missed);
  }
}

}  // namespace
}  // namespace diloco
