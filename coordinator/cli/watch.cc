// `dilococtl watch`: follows a run event by event, or round by round, until it
// has finished; survives a restart of the coordinator.
#include <cstdio>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/backoff.h"
#include "common/base/clock.h"
#include "common/base/status_macros.h"
#include "coordinator/cli/client.h"
#include "coordinator/cli/commands.h"
#include "coordinator/cli/event_text.h"
#include "coordinator/cli/format.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/part_events.h"
#include "coordinator/cli/round_table.h"
#include "coordinator/core/round_grouper.h"

namespace diloco {
namespace {

constexpr absl::Duration kPoll = absl::Seconds(20);
// How long an unreachable coordinator is tried again.
constexpr absl::Duration kPatience = absl::Minutes(1);
// How long the last version's evaluation is waited for once the run is over.
constexpr absl::Duration kLastEvaluation = absl::Seconds(20);

void PrintOut(const std::string& text) {
  std::fputs(text.c_str(), stdout);
  std::fflush(stdout);
}

class Watcher {
 public:
  explicit Watcher(const Invocation& invocation)
      : client_(invocation.coordinator),
        json_(invocation.json),
        rounds_(invocation.Has("rounds")) {}

  absl::Status Run(bool from_start) {
    ASSIGN_OR_RETURN(const v1::StatusResponse status, client_.GetStatus());
    lineage_ = status.fencing().lineage();
    if (!from_start) {
      after_ = status.last_sequence();
      table_.BeginAt(status);
      if (status.phase() == v1::PHASE_FINISHED) {
        PrintNote("the run has finished; see its events with --from-start");
        return absl::OkStatus();
      }
    }
    const size_t parts = status.whole_rounds() ? status.rounds_size() : 1;
    PartEvents events(parts);
    RoundGrouper<RoundRow> rows(parts, [this](std::vector<RoundRow> group) {
      const RoundRow row = JoinRows(std::move(group));
      PrintOut(json_ ? JsonLine(RoundJson(row)) + "\n" : RoundLine(row));
    });
    const auto print = [&rows](const std::vector<RoundRow>& complete) {
      for (const RoundRow& row : complete) rows.Add(row.round, row);
    };
    if (rounds_ && !json_)
      PrintOut(RoundHeader(status.rounds_size() > 1 && parts == 1));
    // If the run is under way, any end in its history has been undone since.
    const uint64_t undone_until =
        status.phase() == v1::PHASE_FINISHED ? 0 : status.last_sequence();
    while (!Over()) {
      ASSIGN_OR_RETURN(const v1::EventsResponse response, NextEvents());
      if (response.fencing().lineage() != lineage_) {
        return absl::FailedPreconditionError(
            absl::StrCat("coordinator ", client_.coordinator(),
                         " now serves another lineage (a rollback, a restore "
                         "or another run); start watch again"));
      }
      // From the start, after_ is 0: what is kept is what was asked for.
      if (after_ > 0 && response.oldest_sequence() > after_ + 1 && !rounds_) {
        PrintNote(absl::StrCat("events ", after_ + 1, " to ",
                               response.oldest_sequence() - 1,
                               " are no longer kept by the coordinator"));
      }
      for (const v1::AdminEvent& event : response.events()) {
        if (event.sequence() <= after_) continue;
        after_ = event.sequence();
        if (rounds_) {
          print(table_.Feed(event));
        } else {
          PrintEvent(event, events);
        }
        RETURN_IF_ERROR(FlushOutput());
        if (event.record().has_run_finished() && after_ > undone_until) {
          finished_ = true;
          finished_at_ = Clock::Real()->Now();
        } else if (event.record().settings_changed().reopens() ||
                   event.record().has_lineage_started()) {
          finished_ = false;
        }
      }
    }
    print(table_.Flush());
    rows.Flush();
    return absl::OkStatus();
  }

 private:
  bool Over() const {
    if (!finished_) return false;
    return !rounds_ || !table_.waiting() ||
           Clock::Real()->Now() - finished_at_ > kLastEvaluation;
  }

  // Tries again while the coordinator is away for a short time.
  absl::StatusOr<v1::EventsResponse> NextEvents() {
    Backoff backoff;
    const Instant give_up = Clock::Real()->Now() + kPatience;
    bool told = false;
    while (true) {
      auto response =
          client_.GetEvents(after_, finished_ ? absl::Seconds(1) : kPoll);
      if (response.ok() || ExitCodeOf(response.status()) != kExitTemporary ||
          Clock::Real()->Now() > give_up) {
        return response;
      }
      if (!told) PrintNote("coordinator away, trying again");
      told = true;
      std::this_thread::sleep_for(absl::ToChronoMilliseconds(backoff.Next(1)));
    }
  }

  void PrintEvent(const v1::AdminEvent& event, PartEvents& parts) {
    if (json_) {
      PrintOut(JsonLine(MessageToJson(event)) + "\n");
      return;
    }
    v1::Record record = event.record();
    if (!parts.Join(record)) return;
    PrintOut(absl::StrCat(FormatWallTime(event.unix_ms()), " #",
                          event.sequence(), " ", EventText(record), "\n"));
  }

  static void PrintNote(const std::string& note) {
    std::fprintf(stderr, "dilococtl: %s\n", note.c_str());
  }

  AdminClient client_;
  const bool json_;
  const bool rounds_;
  RoundTable table_;
  std::string lineage_;
  uint64_t after_ = 0;
  bool finished_ = false;
  Instant finished_at_;
};

absl::Status RunWatch(const Invocation& invocation) {
  Watcher watcher(invocation);
  return watcher.Run(invocation.Has("from-start"));
}

}  // namespace

CommandSpec WatchCommand() {
  CommandSpec command;
  command.name = "watch";
  command.summary = "follow the run's events until it finishes";
  command.flags = {
      {"rounds", "", "print one line per round: loss, speed, traffic"},
      {"from-start", "", "start from the oldest retained event"},
  };
  command.details =
      "With --rounds, losses are in nats per token, and eval is the loss of\n"
      "the published version. up and down count bulk transfers.\n"
      "train/transfer/wait splits the workers' time since the previous line.\n"
      "Traffic and time are unknown for rounds before the coordinator's last\n"
      "start, and for a round that was already open.\n";
  command.example =
      "  dilococtl watch\n"
      "  dilococtl watch --rounds --from-start\n"
      "  dilococtl watch --json | jq .record\n";
  command.run = RunWatch;
  return command;
}

}  // namespace diloco
