// `dilococtl status`: everything about the run at once.
#include <algorithm>
#include <cmath>
#include <cstdio>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/str_split.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/protocol/progress_report.h"
#include "coordinator/cli/client.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/site_losses.h"
#include "coordinator/core/facts.h"
#include "coordinator/export/loss_text.h"
#include "coordinator/export/mixture_text.h"
#include "coordinator/history/notable_event.h"
#include "coordinator/history/silence.h"

namespace diloco {
namespace {

// `text` names the version that the round began with.
std::string RoundText(std::string text, const v1::RoundStatus& round,
                      bool several) {
  if (round.folding()) {
    absl::StrAppend(&text, ", aggregating");
  } else if (round.round() > 0) {
    absl::StrAppend(&text, "; round ", round.round(), " open for ",
                    FormatSeconds(round.open_seconds()), ", ",
                    round.delivered(), " of ", round.leased(),
                    " updates in, deadline ",
                    FormatSeconds(round.deadline_seconds()));
  }
  absl::StrAppend(&text, "\n");
  const std::string& why = round.opened_because();
  if (const size_t at = why.find("; without "); !several && at != why.npos)
    absl::StrAppend(&text, "  opened    ", Printable(why.substr(at + 2)), "\n");
  if (round.late_size() > 0) {
    absl::StrAppend(&text, "  late      ",
                    Printable(absl::StrJoin(round.late(), ", ")),
                    ", not waited for\n");
  }
  return text;
}

// A round closes its parts in order, so the last one is open for the longest.
std::string WholeRoundText(const v1::StatusResponse& status) {
  const ModelVersion model = {
      status.newest().version(), {}, status.newest().round()};
  int done = 0;
  for (const v1::RoundStatus& part : status.rounds())
    done += !part.folding() && part.round() == 0;
  const std::string text = "  model     " + model.Name();
  const v1::RoundStatus& last = *status.rounds().rbegin();
  if (last.round() == 0 || status.rounds(0).round() > 0)
    return RoundText(text, last, false);
  return absl::StrCat(text, "; aggregating round ", last.round(), ", ", done,
                      " of ", status.rounds_size(), " parts done\n");
}

// Of many fragments, only the first few that have a round under way.
std::string RoundsText(const v1::StatusResponse& status) {
  constexpr int kMostShown = 8;
  const int fragments = status.rounds_size();
  if (status.whole_rounds() && fragments > 0) return WholeRoundText(status);
  std::string text;
  int shown = 0;
  uint64_t oldest = UINT64_MAX, newest = 0;
  for (const v1::RoundStatus& round : status.rounds()) {
    oldest = std::min<uint64_t>(oldest, round.version());
    newest = std::max<uint64_t>(newest, round.version());
    const bool idle = !round.folding() && round.round() == 0;
    if ((fragments > kMostShown && idle) || shown == kMostShown) continue;
    ++shown;
    const std::string name =
        fragments > 1 ? absl::StrCat("fragment ", round.fragment(), ": ") : "";
    text += RoundText(
        absl::StrCat("  ", name, "version   ", round.version(), ", digest ",
                     ToHex(round.digest()).substr(0, 12)),
        round, fragments > 1);
  }
  if (shown == fragments) return text;
  return absl::StrFormat(
      "  fragments %d, at versions %d to %d; --json lists them all\n%s",
      fragments, oldest, newest, text);
}

// The reason has a clause for each fragment. Those that concern the whole run
// come last.
std::string ShortReason(const std::string& reason) {
  constexpr size_t kMostClauses = 4;
  const std::vector<std::string> clauses = absl::StrSplit(reason, "; ");
  if (clauses.size() <= kMostClauses) return reason;
  return absl::StrCat(clauses.front(), "; ...; ", clauses[clauses.size() - 2],
                      "; ", clauses.back());
}

std::string EvalText(const v1::StatusResponse& status) {
  const v1::EvalStatus& eval = status.eval();
  std::string text = absl::StrFormat("  eval      loss %.4f", eval.loss());
  // Beyond this, a perplexity is only a long row of digits.
  if (const double perplexity = std::exp(eval.loss()); perplexity < 1e7) {
    absl::StrAppendFormat(&text, ", perplexity %.1f", perplexity);
  }
  if (eval.bits_per_byte() > 0) {
    absl::StrAppend(
        &text, absl::StrFormat(", %.3f bits per byte", eval.bits_per_byte()));
  }
  ModelVersion model = {eval.version()};
  if (status.whole_rounds() && status.newest().version() == model.version)
    model.round = status.newest().round();
  absl::StrAppend(&text, " at ", model.Name(), "\n");
  for (const v1::EvalStatus::Set& set : eval.sets())
    absl::StrAppendFormat(&text, "            loss %.4f on %s\n", set.loss(),
                          Printable(set.name()));
  if (status.has_losses())
    absl::StrAppend(&text, "            ", LossesText(status.losses()), "\n");
  return text;
}

bool WasHeard(const v1::StatusResponse& status,
              const v1::WorkerStatus& worker) {
  return HeardSinceStart(absl::Seconds(worker.seconds_since_heard()),
                         absl::Seconds(status.uptime_seconds()));
}

std::string WorkerText(const v1::StatusResponse& status,
                       const v1::WorkerStatus& worker, int width) {
  const v1::ProgressReport& beat = worker.progress();
  const std::string state = worker.membership() != "active"
                                ? worker.membership()
                            : worker.draining()    ? "draining"
                            : beat.state().empty() ? worker.membership()
                                                   : beat.state();
  // Nothing is known before the first step.
  const bool trained = beat.tokens() > 0;
  return absl::StrFormat(
             "  %-*s %-11s %7d %9s %8s %8s %9s  %s\n", width,
             Printable(worker.name()), Printable(state), worker.rounds_folded(),
             FormatCount(worker.tokens_folded()),
             trained ? FormatLoss(beat.loss()) : "-",
             worker.tokens_per_second() > 0 ? FormatCount(static_cast<uint64_t>(
                                                  worker.tokens_per_second()))
                                            : "-",
             WasHeard(status, worker)
                 ? FormatSeconds(worker.seconds_since_heard())
                 : ">uptime",
             Printable(worker.peer())) +
         (worker.refusal().empty()
              ? ""
              : absl::StrCat("    refused: ", Printable(worker.refusal()),
                             "\n"));
}

std::string DataText(const v1::DataStatus& data) {
  std::string text = absl::StrCat(
      "  data      epoch ", data.epoch() + 1,
      data.unprepared() > 0 ? ": about " : ": ", FormatCount(data.left()),
      " of ", FormatCount(data.windows()), " sequences of ",
      data.window_tokens(), " tokens left, in ", data.files(),
      data.text() ? " piece" : " file", data.files() == 1 ? "; " : "s; ",
      FormatCount(data.held()), " leased");
  if (data.away() > 0) {
    absl::StrAppend(&text, ", ", FormatCount(data.away()),
                    " with workers that are away");
  }
  if (data.returned() > 0) {
    absl::StrAppend(&text, ", ", FormatCount(data.returned()), " returned");
  }
  if (data.unreachable() > 0) {
    absl::StrAppend(&text, "\n            ", FormatCount(data.unreachable()),
                    " of them wait for a worker that has their file");
  }
  return text + "\n";
}

std::string ShortDataText(const v1::DataStatus& data) {
  return absl::StrCat(
      "  data      pass ", data.epoch() + 1, " over the text",
      data.unreachable() > 0
          ? absl::StrCat("; ", FormatCount(data.unreachable()),
                         " sequences wait for a worker that has their file")
          : "",
      "\n");
}

std::string ProcessText(const v1::StatusResponse& status, bool details) {
  std::string text = absl::StrCat(
      "  traffic   ", FormatBytes(static_cast<double>(status.bytes_received())),
      " from workers, ", FormatBytes(static_cast<double>(status.bytes_sent())),
      " to workers, since the coordinator's start\n");
  if (status.ready() && !details) return text;
  return absl::StrCat(
      text, "  process   up ", FormatSeconds(status.uptime_seconds()),
      ", start ", status.fencing().epoch(), ", ",
      status.ready()
          ? "ready"
          : absl::StrCat("not ready: ", Printable(status.not_ready_reason())),
      "\n");
}

std::string NextStepText(const v1::StatusResponse& status) {
  if (status.phase() != v1::PHASE_FINISHED) return "";
  return absl::StrCat("  next      dilococtl export --out model",
                      status.folded_tokens() < status.train_tokens()
                          ? ", or dilococtl resume to continue"
                          : "",
                      "\n");
}

std::string TimeLeftText(const v1::StatusResponse& status) {
  if (status.seconds_left() <= 0) return "";
  return absl::StrCat("  left      ", FormatSeconds(status.seconds_left()),
                      " at the recent rate\n");
}

// Names the worker whose busiest expert has the highest load, if any has one.
std::string ExpertLoadText(const v1::StatusResponse& status) {
  std::string text;
  double max_load = 0;
  for (const v1::WorkerStatus& worker : status.workers()) {
    if (worker.membership() != "active") continue;
    for (const auto& metric : worker.progress().metrics()) {
      if (metric.name() == kExpertLoadMetric && metric.value() > max_load) {
        max_load = metric.value();
        text = absl::StrFormat(
            "  experts   the busiest gets %.2f times an even share, at %s\n",
            max_load, Printable(worker.name()));
      }
    }
  }
  return text;
}

std::string StatusText(const v1::StatusResponse& status, bool details) {
  std::string text = absl::StrCat("run ", Printable(status.run()), ": ",
                                  FormatPhase(status.phase()));
  const std::string reason =
      WithoutPhase(status.phase_reason(), FormatPhase(status.phase()));
  if (!reason.empty())
    absl::StrAppend(&text, " (", Printable(ShortReason(reason)), ")");
  for (const auto& finding : status.health()) {
    // A guard's pause has the finding as its reason.
    if (finding.kind() == "diverging" &&
        absl::StrContains(text, "is diverging"))
      continue;
    absl::StrAppend(&text, "\n  warning   ", Printable(finding.text()));
  }
  const double share = status.train_tokens() > 0
                           ? 100.0 *
                                 static_cast<double>(status.folded_tokens()) /
                                 static_cast<double>(status.train_tokens())
                           : 0;
  absl::StrAppend(
      &text, absl::StrFormat(
                 "\n  tokens    %s of %s trained (%.1f%%), %s parameters\n",
                 FormatCount(status.folded_tokens()),
                 FormatCount(status.train_tokens()), share,
                 FormatCount(status.parameters())));
  text += TimeLeftText(status) + NextStepText(status);
  if (status.kept_share() > 0) {
    absl::StrAppendFormat(
        &text, "  time      %.0f%% in steps whose progress was kept\n",
        100 * status.kept_share());
  }
  if (!status.interval_reason().empty() &&
      (details || status.phase() != v1::PHASE_FINISHED)) {
    absl::StrAppend(&text, "  interval  ", status.interval(), " steps (auto): ",
                    absl::StrReplaceAll(Printable(status.interval_reason()),
                                        {{"; ", ";\n            "}}),
                    "\n");
  }
  if (status.has_schedule() && details) {
    absl::StrAppend(&text, "  schedule  ", Printable(status.schedule().text()),
                    "\n");
  }
  if (status.sources_size() > 1)
    absl::StrAppend(&text, "  mixture   ", MixtureText(status.sources()), "\n");
  if (status.settings_revision() > 0) {
    absl::StrAppend(&text, "  settings  revision ", status.settings_revision(),
                    "; dilococtl set --list shows them\n");
  }
  if (status.has_data())
    text += details ? DataText(status.data()) : ShortDataText(status.data());
  absl::StrAppend(&text, RoundsText(status));
  if (status.has_eval() && status.eval().tokens() > 0) {
    absl::StrAppend(&text, EvalText(status));
  }
  text += ExpertLoadText(status);
  for (const std::string& note : status.idle_guards()) {
    if (details) absl::StrAppend(&text, "  guard     ", Printable(note), "\n");
  }
  text += ProcessText(status, details);
  if (!status.warning().empty()) {
    absl::StrAppend(&text, "  warning   ", Printable(status.warning()), "\n");
  }
  if (status.workers_size() == 0) return text + "  no worker has joined\n";
  int width = 14;
  for (const v1::WorkerStatus& worker : status.workers())
    width = std::max(width, static_cast<int>(worker.name().size()));
  absl::StrAppend(
      &text, absl::StrFormat("  %-*s %-11s %7s %9s %8s %8s %9s  %s\n", width,
                             "WORKER", "STATE", "ROUNDS", "TOKENS", "LOSS",
                             "TOK/S", "HEARD", "FROM"));
  for (const v1::WorkerStatus& worker : status.workers()) {
    absl::StrAppend(&text, WorkerText(status, worker, width));
  }
  return text + SiteLossTable(status);
}

std::string StatusJson(const v1::StatusResponse& status) {
  nlohmann::ordered_json json = MessageToJson(status);
  for (int i = 0; i < status.workers_size(); ++i) {
    json["workers"][i]["heard_since_start"] =
        WasHeard(status, status.workers(i));
  }
  return JsonLine(json) + "\n";
}

absl::Status RunStatus(const Invocation& invocation) {
  AdminClient client(invocation.coordinator);
  ASSIGN_OR_RETURN(const v1::StatusResponse status, client.GetStatus());
  const std::string text = invocation.json
                               ? StatusJson(status)
                               : StatusText(status, invocation.Has("details"));
  std::fputs(text.c_str(), stdout);
  return absl::OkStatus();
}

}  // namespace

CommandSpec StatusCommand() {
  CommandSpec command;
  command.name = "status";
  command.summary = "show the run, its open round and its workers";
  command.flags = {
      {"details", "",
       "also show the schedule, the data, the guards and the process"}};
  command.example =
      "  dilococtl status\n"
      "  dilococtl status --json | jq .folded_tokens\n";
  command.run = RunStatus;
  return command;
}

}  // namespace diloco
