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
#include "coordinator/cli/round_text.h"
#include "coordinator/store/fact_codec.h"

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
    Restart(status);
    if (!from_start) {
      after_ = status.last_sequence();
      table_.BeginAt(TotalsOf(status));
      if (status.phase() == v1::PHASE_FINISHED) {
        PrintNote("the run has finished; see its events with --from-start");
        return absl::OkStatus();
      }
    }
    if (rounds_ && !json_)
      PrintOut(RoundHeader(status.rounds_size() > 1 && joiner_.parts() == 1));
    // If the run is under way, any end in its history has been undone since.
    const uint64_t undone_until =
        status.phase() == v1::PHASE_FINISHED ? 0 : status.last_sequence();
    while (after_ < status.last_sequence() || !Over()) {
      ASSIGN_OR_RETURN(const v1::EventsResponse response, NextEvents());
      if (response.fencing().lineage() != lineage_) {
        return absl::FailedPreconditionError(
            absl::StrCat("coordinator ", client_.coordinator(),
                         " now serves another lineage (a rollback, a restore "
                         "or another run); start watch again"));
      }
      if (response.oldest_sequence() > after_ + 1) {
        Restart(status);
        PrintNote(absl::StrCat("events ", after_ + 1, " to ",
                               response.oldest_sequence() - 1,
                               " are no longer kept by the coordinator; "
                               "dilococtl history lists all rounds"));
      }
      for (const v1::AdminEvent& event : response.events()) {
        if (event.sequence() <= after_) continue;
        after_ = event.sequence();
        Print(event);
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
    PrintRows(table_.Flush());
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

  // Prepares for events that do not follow the earlier ones.
  void Restart(const v1::StatusResponse& status) {
    PrintRows(table_.Flush());
    const uint32_t fragments = std::max(1, status.rounds_size());
    joiner_ = RoundJoiner(status.whole_rounds() ? fragments : 1);
    table_ = RoundTable(fragments, joiner_.parts());
  }

  void PrintRows(const std::vector<RoundRow>& rows) const {
    for (const RoundRow& row : rows)
      PrintOut(json_ ? JsonLine(RoundJson(row)) + "\n" : RoundLine(row));
  }

  void Print(const v1::AdminEvent& event) {
    if (json_ && !rounds_)
      return PrintOut(JsonLine(MessageToJson(event)) + "\n");
    v1::Record record = event.record();
    const auto print_record = [&] {
      PrintOut(absl::StrCat(FormatWallTime(event.unix_ms()), " #",
                            event.sequence(), " ", EventText(record), "\n"));
    };
    const absl::StatusOr<Fact> fact =
        DecodeFact(record.fact_case(), record.SerializeAsString());
    if (!fact.ok()) {  // A newer coordinator may have other records.
      if (!rounds_) print_record();
    } else if (rounds_) {
      std::optional<absl::Time> time;
      if (event.unix_ms() > 0) time = absl::FromUnixMillis(event.unix_ms());
      std::optional<RoundTable::Totals> totals;
      if (event.has_status()) totals = TotalsOf(event.status());
      PrintRows(table_.Feed(*fact, time, totals));
      if (record.has_lineage_started()) {
        PrintNote(
            "the run was rolled back or restored here; dilococtl history marks "
            "the undone rounds");
      }
    } else {
      for (const Fact& whole : joiner_.Add(*fact)) {
        if (record.ParseFromString(EncodeFact(whole).payload)) print_record();
      }
    }
  }

  static void PrintNote(const std::string& note) {
    std::fprintf(stderr, "dilococtl: %s\n", note.c_str());
  }

  AdminClient client_;
  const bool json_;
  const bool rounds_;
  RoundJoiner joiner_;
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
      {"from-start", "", "start from the run's first event"},
  };
  command.details =
      "With --rounds, losses are in nats per token, and eval is the loss of\n"
      "the published version. up and down count bulk transfers.\n"
      "train/transfer/wait splits the workers' time since the previous line.\n"
      "Traffic and time are unknown for rounds before the coordinator's last\n"
      "start or its last 2,000 events, and for a round that was already "
      "open.\n";
  command.example =
      "  dilococtl watch\n"
      "  dilococtl watch --rounds --from-start\n"
      "  dilococtl watch --json | jq .record\n";
  command.run = RunWatch;
  return command;
}

}  // namespace diloco
