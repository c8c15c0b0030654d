// `dilococtl history`: the rounds of a run, as its journal records them.
#include <cmath>
#include <cstdio>
#include <memory>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/history_export.h"
#include "coordinator/cli/history_follow.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/cli/site_losses.h"
#include "coordinator/history/history_file.h"
#include "coordinator/history/round_joiner.h"
#include "coordinator/offline/run_archive.h"
#include "coordinator/offline/run_room.h"

namespace diloco {
namespace {

double Share(const RoundRecord& round, const RoundMember& member) {
  double total = 0;
  for (const RoundMember& other : round.closed->members) {
    total += static_cast<double>(other.weight);
  }
  return static_cast<double>(member.weight) / total;
}

double NormOf(const RoundRecord& round, const std::string& worker) {
  const auto update = round.updates.find(worker);
  return update == round.updates.end() ? 0 : update->second.norm;
}

std::string MemberText(const RoundRecord& round) {
  std::vector<std::string> words;
  for (const RoundMember& member : round.closed->members) {
    words.push_back(absl::StrFormat("%s %.0f%% |%.3g|", member.worker,
                                    100 * Share(round, member),
                                    NormOf(round, member.worker)));
  }
  for (const std::string& worker : round.closed->missing) {
    words.push_back(absl::StrCat("without ", worker));
  }
  for (const UpdateRefused& refused : round.refused) {
    words.push_back(
        absl::StrCat("refused ", refused.worker, ": ", refused.reason));
  }
  return absl::StrJoin(words, ", ");
}

std::string ChangesText(const SettingsChanged& changed) {
  std::vector<std::string> words;
  for (const SettingsChanged::Change& change : changed.changes) {
    words.push_back(
        absl::StrCat(change.key, " ", change.before, " -> ", change.after));
  }
  return absl::StrCat("settings by ", changed.by, ": ",
                      absl::StrJoin(words, ", "),
                      changed.reason.empty() ? "" : ": ", changed.reason);
}

// Who was left out, who came late, each with the reason.
void PrintExceptions(const RoundRecord& round) {
  for (const RoundOpened::Skipped& skipped : round.opened.skipped) {
    std::printf("        without %s: %s\n", Printable(skipped.worker).c_str(),
                Printable(skipped.reason).c_str());
  }
  for (const LeaseAdded& late : round.late) {
    std::printf("        late %s: %s\n", Printable(late.lease.worker).c_str(),
                Printable(late.reason).c_str());
  }
}

// The round's number, before it that of its fragment when there are several.
std::string NumberText(const RoundRecord& round, bool several) {
  return several ? absl::StrFormat("%4d %6d", round.opened.fragment,
                                   round.opened.round)
                 : absl::StrFormat("%6d", round.opened.round);
}

std::string MeanText(double mean) {
  return std::isnan(mean) ? "-" : absl::StrFormat("%.3g", mean);
}

std::string EvalLossText(const RunArchive& archive, const RoundRecord& round) {
  const auto eval = archive.evaluations().find(round.theta_version);
  const bool has =
      round.published && !round.undone && eval != archive.evaluations().end();
  return has ? FormatLoss(eval->second.loss) : "-";
}

void PrintRound(const RunArchive& archive, const RoundRecord& round,
                bool several) {
  for (const SettingsChanged& changed : round.settings) {
    std::printf("        %s\n", Printable(ChangesText(changed)).c_str());
  }
  PrintExceptions(round);
  if (!round.closed.has_value()) {
    std::printf(round.undone ? "%s   undone: %zu of %zu updates were in\n"
                             : "%s  open: %zu of %zu updates in\n",
                NumberText(round, several).c_str(), round.updates.size(),
                round.opened.leases.size());
    return;
  }
  const RoundClosed& closed = *round.closed;
  const std::string version = round.undone ? "undone"
                              : round.published.has_value()
                                  ? absl::StrCat(round.theta_version)
                              : closed.IsVoid() ? "void"
                                                : "pending";
  const InnerMeans means = InnerMeansOf(round);
  std::printf(
      "%s %8s %8s %9s %9s %9s %7s %8s  %s; %s%s\n",
      NumberText(round, several).c_str(), version.c_str(),
      FormatLoss(closed.loss).c_str(),
      !round.restarted
          ? FormatSeconds(absl::ToDoubleSeconds(closed.duration)).c_str()
          : "-",
      round.published.has_value()
          ? FormatCount(round.published->folded_tokens).c_str()
          : "-",
      MeanText(means.lr).c_str(), MeanText(means.grad_norm).c_str(),
      EvalLossText(archive, round).c_str(), closed.reason.c_str(),
      MemberText(round).c_str(),
      round.extended.empty()
          ? ""
          : absl::StrCat("; extended ", round.extended.size(),
                         round.extended.size() == 1 ? " time" : " times")
                .c_str());
}

nlohmann::ordered_json HistoryJson(const RunArchive& archive,
                                   const RunArchive::SiteCurves& sites,
                                   const RoundRecord& round) {
  nlohmann::ordered_json json;
  json["fragment"] = round.opened.fragment;
  json["round"] = round.opened.round;
  json["undone"] = round.undone;
  json["base_version"] = round.opened.base_version;
  json["opened_because"] = round.opened.reason;
  json["deadline_seconds"] = absl::ToDoubleSeconds(round.opened.deadline);
  json["leases"] = nlohmann::ordered_json::array();
  for (const Lease& lease : round.opened.leases) {
    json["leases"].push_back({{"worker", lease.worker},
                              {"steps", lease.steps},
                              {"tokens", lease.tokens}});
  }
  json["skipped"] = nlohmann::ordered_json::array();
  for (const RoundOpened::Skipped& skipped : round.opened.skipped) {
    json["skipped"].push_back(
        {{"worker", skipped.worker}, {"reason", skipped.reason}});
  }
  json["late"] = nlohmann::ordered_json::array();
  for (const LeaseAdded& late : round.late) {
    json["late"].push_back({{"worker", late.lease.worker},
                            {"steps", late.lease.steps},
                            {"tokens", late.lease.tokens},
                            {"reason", late.reason}});
  }
  json["extensions"] = nlohmann::ordered_json::array();
  for (const RoundExtended& extended : round.extended) {
    json["extensions"].push_back(extended.reason);
  }
  json["refused"] = nlohmann::ordered_json::array();
  for (const UpdateRefused& refused : round.refused) {
    nlohmann::ordered_json& entry = json["refused"].emplace_back();
    entry["worker"] = refused.worker;
    entry["reason"] = refused.reason;
    entry["screen"] = ScreenName(refused.screen);
    if (refused.screen == Screen::kNorm) {
      entry["norm_per_lr"] = refused.figure;
      entry["limit"] = refused.limit;
    } else if (refused.screen == Screen::kCosine) {
      entry["cosine"] = refused.figure;
      entry["limit"] = refused.limit;
    }
    entry["digest"] = refused.digest.ToHex();
  }
  json["settings"] = nlohmann::ordered_json::array();
  for (const SettingsChanged& changed : round.settings) {
    json["settings"].push_back(ChangesText(changed));
  }
  if (!round.closed.has_value()) return json;
  json["closed_because"] = round.closed->reason;
  if (!round.restarted) {
    json["duration_seconds"] = absl::ToDoubleSeconds(round.closed->duration);
  } else {
    json["duration_seconds"] = nullptr;
  }
  json["loss"] = round.closed->loss;
  if (!round.closed->members.empty() && round.closed->loss == 0) {
    json["loss"] = nullptr;
  }
  json["merge_rule"] = round.closed->step.merge;
  json["outer_lr"] = round.closed->step.lr;
  json["outer_momentum"] = round.closed->step.momentum;
  const InnerMeans means = InnerMeansOf(round);
  json["inner_lr"] = means.lr;
  json["grad_norm"] = means.grad_norm;
  json["step_share"] = round.closed->step.share;
  json["members"] = nlohmann::ordered_json::array();
  for (const RoundMember& member : round.closed->members) {
    json["members"].push_back({{"worker", member.worker},
                               {"weight", member.weight},
                               {"share", Share(round, member)},
                               {"tokens", member.tokens},
                               {"norm", NormOf(round, member.worker)},
                               {"norm_per_lr", member.norm.per_lr},
                               {"digest", member.digest.ToHex()}});
  }
  json["missing"] = round.closed->missing;
  for (const IncompleteMember& member : round.closed->incomplete) {
    json["incomplete"].push_back({{"worker", member.worker},
                                  {"counted", member.counted},
                                  {"parts", member.parts}});
  }
  if (!round.published.has_value()) return json;
  json["version"] = round.published->version;
  json["model_version"] = round.theta_version;
  json["digest"] = round.published->digest.ToHex();
  json["folded_tokens"] = round.published->folded_tokens;
  for (const auto& [site, curve] : sites) {
    if (!round.undone && curve.contains(round.theta_version))
      json["site_losses"][site] = curve.at(round.theta_version);
  }
  const auto eval = archive.evaluations().find(round.theta_version);
  if (round.undone || eval == archive.evaluations().end()) return json;
  json["eval_loss"] = eval->second.loss;
  json["eval_sets"] = eval->second.sets;
  return json;
}

absl::Status ExportHistory(const Invocation& invocation,
                           const RunArchive& archive) {
  FileSystem* const fs = archive.fs();
  const RunHistory timed = LoadHistory(fs, archive.dir()).history;
  if (invocation.Has("csv")) return PrintHistoryCsv(archive, timed);
  const std::string dir = invocation.Get("tensorboard");
  const std::string path = EventFilePath(dir, archive);
  // The events take less room than the records from which they are made.
  RETURN_IF_ERROR(CheckRoomToWrite(fs, dir, archive.journal().good_bytes,
                                   RoomOfRun(archive)));
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  RETURN_IF_ERROR(WriteHistoryEvents(archive, timed, path));
  std::printf("wrote %s\n", Printable(path).c_str());
  return absl::OkStatus();
}

absl::Status RunHistoryCommand(const Invocation& invocation) {
  const int exports = invocation.Has("csv") + invocation.Has("tensorboard");
  if (exports + invocation.json > 1) {
    return absl::InvalidArgumentError(
        "choose one of --json, --csv and --tensorboard");
  }
  if (exports > 0 && invocation.Has("parts"))
    return absl::InvalidArgumentError("--parts is for the table and --json");
  if (invocation.Has("follow")) {
    if (!invocation.Has("tensorboard")) {
      return absl::InvalidArgumentError("--follow needs --tensorboard");
    }
    return FollowHistory(invocation.positional[0],
                         invocation.Get("tensorboard"));
  }
  ASSIGN_OR_RETURN(const auto source, RunSource::Open(invocation.positional[0],
                                                      RunSource::kJournal));
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(FileSystem::Posix(), source->dir()));
  if (exports > 0) return ExportHistory(invocation, *archive);
  const bool each_part = invocation.Has("parts");
  const State& state = archive->state();
  const bool several =
      each_part ? state.fragments.size() > 1 : ReportsFragments(state);
  if (!invocation.json) {
    if (several) std::printf("%4s ", "FRAG");
    std::printf("%6s %8s %8s %9s %9s %9s %7s %8s  %s\n", "ROUND", "VERSION",
                "LOSS", "TOOK", "TOKENS", "LR", "GNORM", "EVAL",
                "WHY; WORKER SHARE |NORM OF ITS UPDATE|");
  }
  RunArchive::SiteCurves curves;
  if (invocation.json) {
    ASSIGN_OR_RETURN(curves, archive->ReadSiteCurves());
  }
  const auto print = [&](const RoundRecord& round) {
    if (invocation.json) {
      std::printf("%s\n",
                  JsonLine(HistoryJson(*archive, curves, round)).c_str());
    } else {
      PrintRound(*archive, round, several);
    }
  };
  RETURN_IF_ERROR(archive->ForEachRound(print, each_part));
  if (invocation.json) return absl::OkStatus();
  std::map<std::string, SiteLosses> sites;
  for (const auto& [name, worker] : state.workers) {
    if (worker.validation.has_value()) sites[name] = worker.validation->losses;
  }
  std::fputs(SiteLossTable(sites).c_str(), stdout);
  return absl::OkStatus();
}

}  // namespace

CommandSpec HistoryCommand() {
  CommandSpec command;
  command.name = "history";
  command.summary = "list the rounds, or export them to CSV or TensorBoard";
  command.positional = {"[DIR]"};
  command.flags = {
      {"parts", "", "list each fragment of a fast transfer"},
      {"csv", "", "print one row of CSV per closed round"},
      {"tensorboard", "OUT",
       "write a TensorBoard event file into this directory"},
      {"follow", "", "keep appending to that file until the run has finished"}};
  command.details =
      "Reads the journal in the state directory DIR, also while the\n"
      "coordinator runs. LOSS is the mean training loss. TOOK is the time\n"
      "from opening to close, unknown across a restart of the coordinator.\n"
      "A round is undone if a rollback or a restore discarded it. --json\n"
      "prints one object per round, with each worker's weight and norm and\n"
      "the reason for each rejected update.\n"
      "VERSION is model_version in JSON and CSV.\n";
  command.details += kRunSourceHelp;
  command.example =
      "  dilococtl history state\n"
      "  dilococtl history state --csv > rounds.csv\n"
      "  dilococtl history state --tensorboard logs/my-run --follow\n"
      "  dilococtl history state --json | jq 'select(.missing != [])'\n";
  command.run = RunHistoryCommand;
  return command;
}

}  // namespace diloco
