// `dilococtl repair`: cuts the torn tail of a journal.
#include "coordinator/offline/repair.h"

#include <cstdio>
#include <string>

#include "common/base/status_macros.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/new_owner.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

absl::Status RunRepair(const Invocation& invocation) {
  if (!invocation.Has("truncate-tail")) {
    return absl::InvalidArgumentError(
        "repair needs --truncate-tail, which removes the bytes after the "
        "journal's last complete record");
  }
  std::optional<KeepOwner> owner;
  if (FileSystem::Posix()->Exists(
          JoinPath(invocation.positional[0], kSettingsFile)))
    owner.emplace(invocation.positional[0]);
  ASSIGN_OR_RETURN(const TruncatedTail tail,
                   TruncateTail(FileSystem::Posix(), invocation.positional[0]));
  if (invocation.json) {
    nlohmann::ordered_json json;
    json["file"] = tail.file;
    json["offset"] = tail.offset;
    json["bytes"] = tail.bytes;
    json["copy"] = tail.copy;
    std::printf("%s\n", JsonLine(json).c_str());
  } else if (tail.bytes == 0) {
    std::printf("the journal is intact; nothing was changed\n");
  } else {
    std::printf("cut %lu bytes of %s at offset %lu, kept in %s\n",
                static_cast<unsigned long>(tail.bytes), tail.file.c_str(),
                static_cast<unsigned long>(tail.offset), tail.copy.c_str());
  }
  return absl::OkStatus();
}

}  // namespace

CommandSpec RepairCommand() {
  CommandSpec command;
  command.name = "repair";
  command.summary = "truncate a journal's torn tail, keeping a copy";
  command.positional = {"[DIR]"};
  command.flags = {
      {"truncate-tail", "", "remove the bytes after the last complete record"}};
  command.details =
      "Removes only what the coordinator would remove at startup. For damage\n"
      "earlier in the journal, restore a backup or use restore "
      "--accept-loss.\n";
  command.example = "  dilococtl repair state --truncate-tail\n";
  command.run = RunRepair;
  return command;
}

}  // namespace diloco
