// What a run can tell of one of its versions, and the files that lead to it:
// for exports, by the coordinator and from its state directory.
#ifndef COORDINATOR_VERSIONS_VERSION_FACTS_H_
#define COORDINATOR_VERSIONS_VERSION_FACTS_H_

#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "absl/status/statusor.h"
#include "common/base/clock.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/version_store.h"
#include "coordinator/versions/loss_summary.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {

// All of it as it was when the version was published.
struct VersionFacts {
  uint64_t version = 0;            // Of theta: ThetaVersion in state.h.
  std::vector<uint64_t> versions;  // By fragment.
  uint64_t folded_tokens = 0;
  struct Worker {
    std::string name;
    uint64_t updates = 0;  // That were folded.
    uint64_t tokens = 0;   // Of those, over the fragments.
  };
  std::vector<Worker> workers;  // Most tokens first.
  // The newest evaluation up to then, and its version.
  std::optional<std::pair<uint64_t, Evaluation>> evaluation;
  struct Point {
    uint64_t version = 0;
    uint64_t folded_tokens = 0;
    double loss = 0;  // Mean of its round's windows, nats per token.
    std::optional<double> eval_loss;
    uint64_t round = 0;  // As in VersionHistory::Made.
  };
  std::vector<Point> curve;  // At most kCurvePoints, evenly, the last included.
  // The run's settings, as in settings.txt.
  std::vector<std::pair<std::string, std::string>> settings;
  SourceTokens sources = {};
  std::string trunk = "";                  // This is as in RunCreated.
  uint64_t round = 0;                      // As in VersionHistory::Made.
  std::string warning = "";                // MidSyncWarning, FadingWarning.
  std::optional<LossSummary> losses = {};  // These cover later versions too.
};
inline constexpr size_t kCurvePoints = 20;

struct VersionSource {
  VersionFacts facts;
  // By fragment: an image, then changes.
  std::vector<std::vector<VersionStore::Step>> files;
};

// Of the named model, or of version `newest`; `run` is the whole summary of the
// journal in `dir`. `files` is asked for what leads there, and keeps it until
// `pinned_until`. NOT_FOUND names the versions that can be had.
// Every export begins here. A run that has diverged gives no model without a
// name: the result is then FAILED_PRECONDITION.
absl::StatusOr<VersionSource> SourceOf(FileSystem* fs, const std::string& dir,
                                       const JournalSummary& run,
                                       VersionStore& files,
                                       const std::optional<ModelName>& name,
                                       uint64_t newest, Instant pinned_until);

}  // namespace diloco

#endif  // COORDINATOR_VERSIONS_VERSION_FACTS_H_
