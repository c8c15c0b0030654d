// `dilococtl refold`: what theta would have been without a worker's update.
#include <algorithm>
#include <cmath>
#include <cstdio>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_split.h"
#include "common/base/status_macros.h"
#include "common/io/shared_file_system.h"
#include "common/model/fragments.h"
#include "common/model/hf_directory.h"
#include "common/tensor/layout.h"
#include "coordinator/aggregate/reproduced.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/run_file.h"
#include "coordinator/config/config.h"
#include "coordinator/config/run_inputs.h"
#include "coordinator/offline/replay.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/offline/run_room.h"
#include "coordinator/versions/whole_models.h"

namespace diloco {
namespace {

struct Refolded {
  uint64_t version = 0;
  std::vector<float> theta;
  double change = 0;  // L2 distance from what was published.
};

absl::StatusOr<const RoundRecord*> FindRound(const RunArchive& archive,
                                             uint32_t fragment,
                                             uint64_t number) {
  for (const RoundRecord& round : archive.rounds()) {
    if (round.opened.round != number || round.opened.fragment != fragment) {
      continue;
    }
    if (round.published.has_value()) return &round;
    return absl::FailedPreconditionError(
        absl::StrCat("round ", number, " was not aggregated"));
  }
  const std::vector<FragmentState>& fragments = archive.state().fragments;
  if (fragment < fragments.size() && number > 0 &&
      number <= fragments[fragment].last_round) {
    return absl::NotFoundError(
        absl::StrCat("the updates of round ", number, " are no longer kept"));
  }
  return absl::NotFoundError(absl::StrCat("there is no round ", number,
                                          " of fragment ", fragment,
                                          "; dilococtl history lists them"));
}

// Returns the parts of the round without those workers, by fragment. A part
// that has none of them is left out.
absl::StatusOr<std::map<uint32_t, RoundClosed>> Reduce(
    const std::vector<const RoundRecord*>& parts,
    const std::set<std::string>& without) {
  const uint64_t number = parts.front()->opened.round;
  std::set<std::string> absent = without;
  std::map<uint32_t, RoundClosed> reduced;
  for (const RoundRecord* part : parts) {
    RoundClosed closed = part->closed.value();
    for (const RoundMember& member : closed.members)
      absent.erase(member.worker);
    const size_t removed =
        std::erase_if(closed.members, [&](const RoundMember& member) {
          return without.contains(member.worker);
        });
    if (removed > 0) reduced[closed.fragment] = std::move(closed);
  }
  if (!absent.empty()) {
    return absl::InvalidArgumentError(
        absl::StrCat(*absent.begin(), " has no update in round ", number));
  }
  for (const auto& [fragment, closed] : reduced) {
    if (!closed.members.empty()) continue;
    return absl::FailedPreconditionError(
        absl::StrCat("round ", number, " has no other update to aggregate"));
  }
  return reduced;
}

// Without `fragment`, it recomputes a whole round, or else that of fragment 0.
absl::StatusOr<Refolded> RefoldRound(RunArchive& archive,
                                     std::optional<uint32_t> fragment,
                                     uint64_t number,
                                     const std::set<std::string>& without) {
  const uint32_t count = fragment.has_value() ? 1 : archive.state().parts;
  std::vector<const RoundRecord*> parts;
  uint64_t version = 0;
  for (uint32_t f = 0; f < count; ++f) {
    ASSIGN_OR_RETURN(const RoundRecord* const part,
                     FindRound(archive, fragment.value_or(f), number));
    parts.push_back(part);
    version = std::max(version, part->theta_version);
  }
  ASSIGN_OR_RETURN(const ModelVersion model,
                   FindModel(version, archive.state(),
                             WholeModels(archive.versions(),
                                         archive.versions().AllRestorable())));
  const std::vector<uint64_t>& versions = model.fragments;
  ASSIGN_OR_RETURN(const auto reduced, Reduce(parts, without));
  Refolded result;
  for (uint32_t f = 0; f < versions.size(); ++f) {
    ASSIGN_OR_RETURN(
        FragmentValues values,
        ValuesAt(archive, f,
                 reduced.contains(f) ? versions[f] - 1 : versions[f]));
    if (reduced.contains(f)) {
      const RoundRecord* const round = parts[f % count];
      FragmentValues published = values;
      ASSIGN_OR_RETURN(const Replayer replayer,
                       ReplayerTo(archive, f, versions[f]));
      RETURN_IF_ERROR(
          replayer.Aggregate(reduced.at(f), nullptr, values).status());
      ASSIGN_OR_RETURN(const FoldResult as_published,
                       replayer.Aggregate(*round->closed, nullptr, published));
      RETURN_IF_ERROR(CheckReproduced(*round->published, as_published));
      for (size_t i = 0; i < values.theta.size(); ++i) {
        const double d = values.theta[i] - published.theta[i];
        result.change += d * d;
      }
    }
    result.version += values.version;
    result.theta.insert(result.theta.end(), values.theta.begin(),
                        values.theta.end());
  }
  result.change = std::sqrt(result.change);
  return result;
}

absl::Status RunRefold(const Invocation& invocation) {
  const std::string out = invocation.Get("out");
  if (!invocation.Has("round") || !invocation.Has("without") ||
      !invocation.Has("config") || out.empty()) {
    return absl::InvalidArgumentError(
        "refold needs --config FILE, --round R, --without WORKER and --out "
        "DIR");
  }
  ASSIGN_OR_RETURN(const uint64_t number,
                   ParseCount("round", invocation.Get("round")));
  std::optional<uint32_t> fragment;
  if (invocation.Has("fragment")) {
    ASSIGN_OR_RETURN(const uint64_t given,
                     ParseCount("fragment", invocation.Get("fragment")));
    fragment = static_cast<uint32_t>(given);
  }
  ASSIGN_OR_RETURN(const LoadedRun loaded,
                   LoadRunFile(invocation.Get("config")));
  const RunConfig& config = loaded.config;
  if (!config.store.url.empty())
    return absl::FailedPreconditionError(
        "a store keeps no updates of past rounds, so they cannot be aggregated "
        "again");
  FileSystem* const fs = FileSystem::Posix();
  ASSIGN_OR_RETURN(const Layout layout,
                   ModelLayout(config.model, config.sync.fragments));
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(fs, config.state.dir));
  RETURN_IF_ERROR(CheckRoomToWrite(fs, out, layout.elements * sizeof(float),
                                   RoomOfRun(*archive)));
  const std::set<std::string> without =
      absl::StrSplit(invocation.Get("without"), ',');
  ASSIGN_OR_RETURN(const Refolded refolded,
                   RefoldRound(*archive, fragment, number, without));
  HfExport contents;
  contents.config = config.model;
  contents.trained = TrainedAsOf(fs, config);
  contents.layout = &layout;
  contents.theta = refolded.theta;
  contents.tokenizer_files = ExportFilesOf(fs, config);
  contents.model_card = absl::StrFormat(
      "# %s\n"
      "\n"
      "The model as version %d of run %s would have been without %s in round "
      "%d.\n",
      config.run, refolded.version, config.run, invocation.Get("without"),
      number);
  RETURN_IF_ERROR(WriteHfDirectory(SharedFileSystem(), out, contents));
  if (invocation.json) {
    nlohmann::ordered_json json;
    json["out"] = out;
    json["version"] = refolded.version;
    json["distance"] = refolded.change;
    std::printf("%s\n", JsonLine(json).c_str());
    return absl::OkStatus();
  }
  std::printf(
      "%s: version %lu without %s, at a distance of %.4g from what was "
      "published\n",
      out.c_str(), static_cast<unsigned long>(refolded.version),
      invocation.Get("without").c_str(), refolded.change);
  return absl::OkStatus();
}

}  // namespace

CommandSpec RefoldCommand() {
  CommandSpec command;
  command.name = "refold";
  command.summary = "recompute a round without a worker's update";
  command.flags = {
      {"config", "FILE", "run file that names the state directory (required)"},
      {"round", "R", "round to recompute (required)"},
      {"fragment", "F", "the round's fragment (default: 0, or all if fast)"},
      {"without", "WORKER[,...]", "workers to leave out (required)"},
      {"out", "DIR", "output directory; new or empty (required)"}};
  command.details =
      "Aggregates one round again from the retained updates and exports the\n"
      "resulting model. The run is not changed. To undo the round, roll back\n"
      "and evict the worker. Not available for a run in a store.\n";
  command.example =
      "  dilococtl refold --config run.yaml --round 12 --without w3 --out "
      "m12\n";
  command.run = RunRefold;
  return command;
}

}  // namespace diloco
