// Compares the README's table of states and events with the code.
#include <sys/wait.h>
#include <unistd.h>

#include <array>
#include <csignal>
#include <fstream>
#include <functional>

#include "absl/strings/str_cat.h"
#include "tests/support/catch.h"
#include "tests/support/source_path.h"
#include "worker/core/round_machine.h"

namespace diloco {
namespace {

using Event = std::function<void(RoundMachine&)>;
constexpr std::array kStates = {"Training", "Due",      "Taken",
                                "Late",     "Accepted", "Refused"};

void MergeNext(RoundMachine& machine) {
  CatchUpPlan plan = PlanCatchUp(machine.state().fragments[0], 4, true, {});
  machine.Merged(0, 4, plan, {});
}

void Restart(RoundMachine& machine) {
  const HeldFragment& held = machine.state().fragments[0];
  const bool spooled = IsTaken(held) && held.state != SyncState::kDue;
  machine.Restored(machine.state(), {{.round = spooled ? 4U : 0U}});
}

// A child process applies the event, because a broken precondition aborts.
std::string StateAfter(size_t before, const Event& event) {
  const pid_t child = fork();
  if (child == 0) {
    (void)std::signal(SIGABRT, [](int) { _exit(kStates.size()); });
    close(STDERR_FILENO);
    LocalState local;
    HeldFragment& held = local.fragments.emplace_back();
    held.state = static_cast<SyncState>(before);
    held.version = 3;
    held.window = {.round = 4, .base_version = 3, .steps = 2};
    if (IsTaken(held)) held.ahead.steps = 1;
    RoundMachine machine(local);
    event(machine);
    _exit(static_cast<int>(machine.state().fragments[0].state));
  }
  int status = 0;
  REQUIRE(waitpid(child, &status, 0) == child);
  REQUIRE(WIFEXITED(status));
  const size_t after = WEXITSTATUS(status);
  return after == kStates.size() ? "-" : kStates.at(after);
}

TEST_CASE("the README's table of states and events matches the code") {
  const std::vector<std::pair<std::string, Event>> events = {
      {"Begun", [](auto& m) { m.Begun({.round = 5}, true, {}); }},
      {"Stepped", [](auto& m) { m.Stepped({}); }},
      {"Deferred", [](auto& m) { m.Deferred({.round = 4}); }},
      {"Taken", [](auto& m) { m.Taken({.round = 4}, {}); }},
      {"WriteFailed", [](auto& m) { m.WriteFailed(0); }},
      {"Accepted", [](auto& m) { m.Accepted(0, {}); }},
      {"Refused", [](auto& m) { m.Refused(0); }},
      {"Late", [](auto& m) { m.Late(0); }},
      {"Withdrawn", [](auto& m) { m.Withdrawn(0, {}); }},
      {"Merged", MergeNext},
      {"Restored", Restart}};
  std::string table = "| Event |";
  for (const char* state : kStates) absl::StrAppend(&table, " ", state, " |");
  table += "\n|---|---|---|---|---|---|---|\n";
  for (const auto& [name, event] : events) {
    absl::StrAppend(&table, "| ", name, " |");
    for (size_t state = 0; state < kStates.size(); ++state)
      absl::StrAppend(&table, " ", StateAfter(state, event), " |");
    table += "\n";
  }
  std::ifstream file(testing::SourcePath("worker/core/README.md"));
  const std::string readme(std::istreambuf_iterator<char>(file), {});
  INFO(table);
  CHECK(readme.find(table + "\n") != std::string::npos);
}

}  // namespace
}  // namespace diloco
