#include "coordinator/cli/run_file.h"

#include <cstdio>

#include "absl/strings/str_format.h"
#include "common/base/status_macros.h"
#include "common/io/file_system.h"
#include "common/model/fragments.h"
#include "coordinator/plan/plan_summary.h"

namespace diloco {

absl::StatusOr<LoadedRun> LoadRunFile(const std::string& path,
                                      const StoredDefaultsOf& source) {
  absl::StatusOr<LoadedRun> loaded =
      LoadRunConfig(FileSystem::Posix(), path, source);
  if (!loaded.ok()) {
    std::fprintf(stderr, "%s\n",
                 std::string(loaded.status().message()).c_str());
    // The hub is unavailable, and the file may be fine.
    if (absl::IsDeadlineExceeded(loaded.status()))
      return absl::DeadlineExceededError("");
    return absl::InvalidArgumentError("");
  }
  return loaded;
}

absl::Status CheckSameModel(const std::string& path, const RunConfig& config,
                            const std::string& dir, const Digest& layout) {
  ASSIGN_OR_RETURN(const Layout described,
                   ModelLayout(config.model, config.sync.fragments));
  if (described.ComputeDigest() == layout) return absl::OkStatus();
  return absl::InvalidArgumentError(path + " describes another model than " +
                                    dir +
                                    " has: give the run file of that run");
}

std::optional<std::string> WarningOfPasses(const std::string& path,
                                           const RunConfig& config) {
  // Further passes gain less and less (arXiv 2305.16264). Unless the data is
  // leased, sites may have text that the manifest does not list.
  constexpr double kMostPasses = 4;
  const double passes = PassesOverCorpus(config);
  if (!config.data.leased || passes <= kMostPasses) return std::nullopt;
  return absl::StrFormat(
      "%s: warning: train.tokens: the run reads its corpus %.1f times; add "
      "data, or train on fewer tokens",
      path, passes);
}

}  // namespace diloco
