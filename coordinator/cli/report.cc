// `dilococtl report`: the closing summary of a run, also useful in mid-run.
#include <cstdio>
#include <string>

#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "coordinator/cli/client.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/run_report.h"
#include "coordinator/history/history_file.h"
#include "coordinator/offline/run_room.h"
#include "coordinator/web/page.h"

namespace diloco {
namespace {

struct FetchedReport {
  std::string json;
  std::string state_dir;
};

absl::StatusOr<FetchedReport> FetchReportData(const Invocation& invocation) {
  if (!invocation.Has("state")) {
    ASSIGN_OR_RETURN(
        const v1::ReportResponse response,
        AdminClient(invocation.coordinator).Call(&v1::Admin::Stub::GetReport));
    return FetchedReport{response.json(), response.state_dir()};
  }
  FileSystem* const fs = FileSystem::Posix();
  const std::string dir = invocation.Get("state");
  SavedHistory saved = LoadHistory(fs, dir);
  RETURN_IF_ERROR(
      CatchUpWithJournal(fs, dir, saved.history, [] { return true; }));
  return FetchedReport{ReportData(saved, nullptr), dir};
}

absl::Status WriteHtmlReport(const Invocation& invocation) {
  if (invocation.json) {
    return absl::InvalidArgumentError("choose one of --html and --json");
  }
  ASSIGN_OR_RETURN(const FetchedReport data, FetchReportData(invocation));
  FileSystem* const fs = FileSystem::Posix();
  const std::string path = invocation.Get("html");
  const std::string page = ReportPage(data.json);
  RETURN_IF_ERROR(
      CheckRoomToWrite(fs, path, page.size(), RoomOfRun(fs, data.state_dir)));
  RETURN_IF_ERROR(
      WithContext(WriteFileAtomic(fs, path, page), "cannot write the report"));
  std::printf("wrote %s\n", Printable(path).c_str());
  return absl::OkStatus();
}

absl::Status RunReportCommand(const Invocation& invocation) {
  if (invocation.Has("html")) return WriteHtmlReport(invocation);
  if (invocation.Has("state")) {
    return absl::InvalidArgumentError(
        "--state needs --html FILE; the text summary comes from a running "
        "coordinator");
  }
  AdminClient client(invocation.coordinator);
  ASSIGN_OR_RETURN(const v1::StatusResponse status, client.GetStatus());
  const RunReport report = MakeRunReport(status);
  const std::string text = invocation.json
                               ? JsonLine(ReportJson(status, report)) + "\n"
                               : ReportText(status, report);
  std::fputs(text.c_str(), stdout);
  return absl::OkStatus();
}

}  // namespace

CommandSpec ReportCommand() {
  CommandSpec command;
  command.name = "report";
  command.summary = "summarise the run's loss, traffic and time";
  command.flags = {
      {"html", "FILE", "write the status page to one self-contained file"},
      {"state", "DIR",
       "with --html: read this state directory, without a coordinator"}};
  command.details =
      "The step count covers the steps that reached the global model. Bytes\n"
      "(including headers) and times are counted by each worker since it last\n"
      "started without a checkpoint. Traffic is compared with synchronous\n"
      "training by ring all-reduce of fp32 gradients, in which each of k\n"
      "workers sends and receives 8 (k - 1) / k bytes per parameter and "
      "step.\n";
  command.example =
      "  dilococtl report\n"
      "  dilococtl report --html run.html\n"
      "  dilococtl report --html run.html --state state\n";
  command.run = RunReportCommand;
  return command;
}

}  // namespace diloco
