// `dilococtl prune`: deletes old versions from a store, without writing to it.
#include <cstdio>
#include <string>
#include <vector>

#include "common/base/status_macros.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/remote/sweeper.h"
#include "coordinator/store/journal_summary.h"

namespace diloco {
namespace {

absl::Status RunPrune(const Invocation& invocation) {
  if (!invocation.Has("keep-every")) {
    return absl::InvalidArgumentError(
        "prune needs --keep-every N, which spares the snapshots of every Nth "
        "version; 0 spares none");
  }
  ASSIGN_OR_RETURN(const uint64_t every,
                   ParseCount("keep-every", invocation.Get("keep-every")));
  ASSIGN_OR_RETURN(const auto source, RunSource::Open(invocation.positional[0],
                                                      RunSource::kObjects));
  if (source->store() == nullptr) {
    return absl::FailedPreconditionError(
        invocation.positional[0] +
        " is no run in a store; a local run deletes old versions itself when "
        "its disk is full");
  }
  ASSIGN_OR_RETURN(const JournalSummary journal,
                   SummariseWholeJournal(FileSystem::Posix(), source->dir()));
  VersionStore versions;
  for (const Fact& fact : journal.facts) versions.Learn(fact);
  uint64_t deleted = 0;
  for (uint32_t f = 0; f < journal.state.fragments.size(); ++f) {
    const FragmentState& fragment = journal.state.fragments[f];
    uint64_t settled = fragment.last_round;
    if (fragment.open.has_value()) settled = fragment.open->round - 1;
    if (fragment.folding.has_value()) settled = fragment.folding->round - 1;
    ASSIGN_OR_RETURN(
        const uint64_t objects,
        PruneFragment(*source->store()->bucket, versions, f, every, settled));
    deleted += objects;
  }
  if (invocation.json) {
    std::printf("%s\n", JsonLine({{"deleted_objects", deleted}}).c_str());
  } else {
    std::printf(
        "deleted %llu objects; lower keep.last or raise keep.every if the "
        "bucket would fill again\n",
        static_cast<unsigned long long>(deleted));
  }
  return absl::OkStatus();
}

}  // namespace

CommandSpec PruneCommand() {
  CommandSpec command;
  command.name = "prune";
  command.summary = "free room in a store by deleting old versions";
  command.positional = {"DIR"};
  command.flags = {
      {"keep-every", "N",
       "spare every Nth version's snapshot; 0 spares none (required)"}};
  command.details =
      "Permanently deletes all snapshots but the newest two and those of\n"
      "--keep-every, and all changes but the newest. Accepted updates stay.\n"
      "\n"
      "It writes nothing, so it works on a full bucket, with or without a\n"
      "running coordinator. The run continues once the store has room.\n";
  command.details += kRunSourceHelp;
  command.example = "  dilococtl prune run.yaml --keep-every 500\n";
  command.run = RunPrune;
  return command;
}

}  // namespace diloco
