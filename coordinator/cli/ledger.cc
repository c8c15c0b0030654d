// `dilococtl ledger`: what became of the data that workers drew, as the journal
// records it, and whether that adds up.
#include <algorithm>
#include <cstdio>
#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/run_source.h"
#include "coordinator/core/data_balance.h"
#include "coordinator/offline/run_archive.h"

namespace diloco {
namespace {

using Tokens = std::map<WindowFate, uint64_t>;
// For each fragment and worker, these are its tokens, and those trained again.
using Sums =
    std::map<uint32_t, std::map<std::string, std::pair<Tokens, uint64_t>>>;

std::string FateColumns(const Tokens& tokens) {
  std::string text;
  for (const WindowFate fate : kWindowFates) {
    const auto found = tokens.find(fate);
    absl::StrAppendFormat(&text, " %12d",
                          found == tokens.end() ? 0 : found->second);
  }
  return text;
}

std::string FateHeader() {
  std::string text;
  for (const WindowFate fate : kWindowFates) {
    absl::StrAppendFormat(&text, " %12s", WindowFateName(fate));
  }
  return text;
}

void PrintWindow(const LedgerWindow& window) {
  const std::string range =
      window.end == 0 ? "-" : absl::StrCat(window.first, "..", window.end);
  std::printf("%4u %6llu  %-16s %20s %10llu  %s%s%s\n", window.fragment,
              static_cast<unsigned long long>(window.round),
              Printable(window.worker).c_str(), range.c_str(),
              static_cast<unsigned long long>(window.tokens),
              WindowFateName(window.fate),
              window.again == 0
                  ? ""
                  : absl::StrCat(", ", window.again, " of them again").c_str(),
              window.reason.empty()
                  ? ""
                  : absl::StrCat(": ", Printable(window.reason)).c_str());
}

nlohmann::ordered_json WindowJson(const LedgerWindow& window) {
  nlohmann::ordered_json json;
  json["fragment"] = window.fragment;
  json["round"] = window.round;
  json["worker"] = window.worker;
  if (window.end == 0) {
    json["range"] = nullptr;
  } else {
    json["range"] = {window.first, window.end};
  }
  json["tokens"] = window.tokens;
  json["counted"] = window.counted;
  json["again"] = window.again;
  json["fate"] = WindowFateName(window.fate);
  if (!window.reason.empty()) json["reason"] = window.reason;
  return json;
}

nlohmann::ordered_json BalanceJson(const LedgerBalance& balance) {
  nlohmann::ordered_json json;
  json["windows"] = balance.windows;
  for (const auto& [fate, tokens] : balance.tokens) {
    json[WindowFateName(fate)] = tokens;
  }
  json["reached"] = balance.reached;
  json["again"] = balance.again;
  json["unplaced"] = balance.unplaced;
  json["unexplained"] = balance.unexplained;
  json["uncounted"] = balance.uncounted;
  json["closes"] = balance.closes();
  return json;
}

size_t FilesRepeated(const State& state) {
  return std::ranges::count_if(
      state.data.files, [](const auto& file) { return file.second.epoch > 0; });
}

void PrintSources(const State& state) {
  double total = 0;
  for (const auto& [source, tokens] : state.data.sources)
    total += static_cast<double>(tokens);
  for (const auto& [source, tokens] : state.data.sources) {
    absl::PrintF("the model has trained on %d tokens of %s (%.3g%%)\n", tokens,
                 Printable(source), 100 * static_cast<double>(tokens) / total);
  }
  for (const auto& [name, worker] : state.workers) {
    for (const DrawPlan::Use& use : SourceUses(worker)) {
      absl::PrintF("%s drew %d of the %d sequences of %s, and repeated %d\n",
                   Printable(name), use.drawn - use.repeated(),
                   use.source.sequences, Printable(use.source.name),
                   use.repeated());
    }
  }
}

nlohmann::ordered_json SourcesJson(const State& state) {
  nlohmann::ordered_json json = nlohmann::ordered_json::array();
  for (const auto& [name, worker] : state.workers) {
    for (const DrawPlan::Use& use : SourceUses(worker)) {
      json.push_back({{"worker", name},
                      {"source", use.source.name},
                      {"sequences", use.source.sequences},
                      {"drawn", use.drawn},
                      {"repeated", use.repeated()}});
    }
  }
  return json;
}

// Every token trains all parts of a round, so their mean is the round's count.
void PrintTable(const State& state, Sums& by_fragment) {
  const auto column = [&state](const absl::AlphaNum& text) {
    return state.parts > 1 ? "" : absl::StrFormat("%4s  ", text.Piece());
  };
  absl::PrintF("%s%-16s%s %12s\n", column("FRAG"), "WORKER", FateHeader(),
               "again");
  for (uint32_t f = 0; f < state.fragments.size(); f += state.parts) {
    const auto print = [&](const std::string& name, Tokens tokens,
                           uint64_t again) {
      for (auto& [fate, count] : tokens) count /= state.parts;
      absl::PrintF("%s%-16s%s %12d\n", column(f), name, FateColumns(tokens),
                   again / state.parts);
    };
    Tokens all;
    uint64_t again = 0;
    for (const auto& [worker, sums] : by_fragment[f]) {
      print(Printable(worker), sums.first, sums.second);
      for (const auto& [fate, count] : sums.first) all[fate] += count;
      again += sums.second;
    }
    print("all", all, again);
  }
}

void PrintText(const RunArchive& archive, Sums& by_fragment) {
  PrintTable(archive.state(), by_fragment);
  if (const auto& trunk = archive.continued())
    absl::PrintF("the run continues version %d of %s, at %d tokens\n",
                 trunk->version, Printable(trunk->run), archive.first_tokens());
  PrintSources(archive.state());
  if (archive.state().data.window_tokens == 0) return;
  absl::PrintF("%d leased files have run out and repeat\n",
               FilesRepeated(archive.state()));
  const DataBalance data = BalanceOfData(archive.state());
  std::printf(
      "leased, in windows of %u tokens: %llu trained, %llu with workers, %llu "
      "with workers that are away, %llu came back\n",
      archive.state().data.window_tokens,
      static_cast<unsigned long long>(data.folded),
      static_cast<unsigned long long>(data.held),
      static_cast<unsigned long long>(data.away),
      static_cast<unsigned long long>(data.returned));
}

nlohmann::ordered_json DataJson(const State& state) {
  const DataBalance data = BalanceOfData(state);
  nlohmann::ordered_json json;
  json["window_tokens"] = state.data.window_tokens;
  json["folded"] = data.folded;
  json["held"] = data.held;
  json["away"] = data.away;
  json["returned"] = data.returned;
  json["files_repeated"] = FilesRepeated(state);
  return json;
}

// Prints `json` with a last key, "windows", whose array is never in memory.
absl::Status PrintWithWindows(const RunArchive& archive,
                              const nlohmann::ordered_json& json) {
  std::string begin = JsonLine(json);
  begin.back() = ',';
  std::printf("%s\"windows\":[", begin.c_str());
  const char* separator = "";
  const auto print = [&separator](const LedgerWindow& window) {
    std::printf("%s%s", std::exchange(separator, ","),
                JsonLine(WindowJson(window)).c_str());
  };
  RETURN_IF_ERROR(archive.ForEachWindow(print).status());
  std::printf("]}\n");
  return absl::OkStatus();
}

absl::Status RunLedger(const Invocation& invocation) {
  const std::string& dir = invocation.positional[0];
  ASSIGN_OR_RETURN(const auto source, RunSource::Open(invocation.positional[0],
                                                      RunSource::kJournal));
  ASSIGN_OR_RETURN(const std::unique_ptr<RunArchive> archive,
                   RunArchive::Read(FileSystem::Posix(), source->dir()));
  const bool list = invocation.Has("windows") && !invocation.json;
  if (list) {
    std::printf("%4s %6s  %-16s %20s %10s  %s\n", "FRAG", "ROUND", "WORKER",
                "RANGE", "TOKENS", "FATE");
  }
  Sums sums;
  const auto add = [&](const LedgerWindow& window) {
    if (list) PrintWindow(window);
    const uint32_t first =
        window.fragment - window.fragment % archive->state().parts;
    auto& [tokens, again] = sums[first][window.worker];
    tokens[window.fate] += window.tokens;
    again += window.again;
  };
  ASSIGN_OR_RETURN(const std::vector<LedgerBalance> balances,
                   archive->ForEachWindow(add));
  std::vector<std::string> open;
  uint64_t unplaced = 0;
  for (uint32_t f = 0; f < archive->state().fragments.size(); ++f) {
    const LedgerBalance& balance = balances[f];
    unplaced += balance.unplaced;
    if (balance.closes()) continue;
    open.push_back(absl::StrCat("fragment ", f, ": ", balance.unexplained,
                                " tokens unexplained, ", balance.uncounted,
                                " not as the run counts trained tokens"));
  }
  if (invocation.json) {
    nlohmann::ordered_json json;
    json["closes"] = open.empty();
    json["fragments"] = nlohmann::ordered_json::array();
    for (const LedgerBalance& balance : balances) {
      json["fragments"].push_back(BalanceJson(balance));
    }
    if (archive->state().data.window_tokens > 0) {
      json["data"] = DataJson(archive->state());
    }
    json["sources"] = SourcesJson(archive->state());
    json["mixture"] = archive->state().data.sources;
    RETURN_IF_ERROR(PrintWithWindows(*archive, json));
  } else {
    PrintText(*archive, sums);
    if (unplaced > 0) {
      std::printf(
          "%llu tokens belong to updates that did not report their position in "
          "the data\n",
          static_cast<unsigned long long>(unplaced));
    }
    if (open.empty()) std::printf("the ledger closes to zero\n");
  }
  if (open.empty()) return absl::OkStatus();
  return absl::DataLossError(absl::StrCat(
      dir, ": the ledger does not close: ", absl::StrJoin(open, "; "),
      "; expected after restore --accept-loss, otherwise check "
      "the journal with verify"));
}

}  // namespace

CommandSpec LedgerCommand() {
  CommandSpec command;
  command.name = "ledger";
  command.summary = "account for the data that workers trained on";
  command.positional = {"[DIR]"};
  command.flags = {{"windows", "", "list each window with its token range"}};
  command.details =
      "A window is the data behind one update. It is pending, `folded`\n"
      "(aggregated), discarded (rejected, void or rolled back), overwritten\n"
      "(never submitted) or lost (with the worker's disk). Work in progress\n"
      "is not listed. --json prints every window.\n"
      "\n"
      "Safe while the coordinator runs. Exits with 1 if the totals do not add\n"
      "up.\n";
  command.details += kRunSourceHelp;
  command.example = "  dilococtl ledger state --windows\n";
  command.run = RunLedger;
  return command;
}

}  // namespace diloco
