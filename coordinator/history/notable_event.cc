#include "coordinator/history/notable_event.h"

#include <variant>

#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"
#include "coordinator/core/round_wording.h"

namespace diloco {
namespace {

// A reason may name every worker of a large run.
constexpr size_t kMaxEventBytes = 400;

using MaybeEvent = std::optional<NotableEvent>;

NotableEvent Info(const std::string& what, const std::string& reason = "") {
  std::string text =
      Printable(absl::StrCat(what, reason.empty() ? "" : ": ", reason));
  if (text.size() > kMaxEventBytes)
    text = text.substr(0, kMaxEventBytes) + "...";
  return {false, text};
}

NotableEvent Warning(const std::string& what, const std::string& reason = "") {
  return {true, Info(what, reason).text};
}

struct Describe {
  template <typename RoundFact>
  std::string RoundTitle(const RoundFact& fact) const {
    return absl::StrCat(
        "Round ", fact.round,
        fact.fragment == 0 ? "" : absl::StrCat(" of fragment ", fact.fragment));
  }

  MaybeEvent operator()(const EpochStarted& fact) const {
    return Info(fact.epoch <= 1 ? "Coordinator started"
                                : "Coordinator restarted");
  }
  MaybeEvent operator()(const WorkerJoined& fact) const {
    return Info(fact.worker + (fact.fresh ? " joined" : " rejoined"));
  }
  MaybeEvent operator()(const WorkerReturned& fact) const {
    return Info(fact.worker + " is reachable again");
  }
  MaybeEvent operator()(const WorkerDeparted& fact) const {
    switch (fact.departure) {
      case Departure::kLost:
        return Warning(fact.worker + " was lost", "its heartbeats stopped");
      case Departure::kEvicted:
        return Warning(fact.worker + " was evicted", fact.reason);
      case Departure::kRefused:
        return Warning(fact.worker + " was refused", fact.reason);
      case Departure::kReadmitted:
        return Info(fact.worker + " may join again", fact.reason);
      case Departure::kLeft:
        break;
    }
    return Info(fact.worker + " left", fact.reason);
  }
  MaybeEvent operator()(const DrainRequested& fact) const {
    return Info(fact.worker + " was asked to drain");
  }
  MaybeEvent operator()(const RoundExtended& fact) const {
    return Warning(RoundTitle(fact) + " was extended", fact.reason);
  }
  MaybeEvent operator()(const UpdateRefused& fact) const {
    return Warning(RoundTitle(fact) + " rejected the update of " + fact.worker,
                   fact.reason);
  }
  MaybeEvent operator()(const RoundClosed& fact) const {
    if (!fact.incomplete.empty()) {
      std::vector<std::string> members;
      members.reserve(fact.incomplete.size());
      for (const IncompleteMember& member : fact.incomplete)
        members.push_back(member.Text());
      return Warning(RoundTitle(fact) + " has an incomplete update",
                     NameList(members));
    }
    if (fact.IsVoid()) {
      return Warning(RoundTitle(fact) + " was void", fact.reason);
    }
    if (fact.missing.empty()) return std::nullopt;
    return Warning(RoundTitle(fact) + " closed without " +
                   NameList(fact.missing));
  }
  MaybeEvent operator()(const PauseChanged& fact) const {
    if (fact.guard) return Warning("Run paused", fact.reason);
    return Info(fact.paused ? "Run paused" : "Run resumed", fact.reason);
  }
  MaybeEvent operator()(const StopRequested& fact) const {
    return Info(absl::StrCat("Run will stop after round ", fact.after_round),
                fact.reason);
  }
  MaybeEvent operator()(const RunFinished& fact) const {
    return Info("Run finished", fact.reason);
  }
  MaybeEvent operator()(const LineageStarted& fact) const {
    return Warning("Run was rolled back or restored", fact.reason);
  }
  MaybeEvent operator()(const RunContinued& fact) const {
    return Info(
        absl::StrCat("Run continues version ", fact.version, " of ", fact.run),
        "");
  }
  MaybeEvent operator()(const SettingsChanged& fact) const {
    std::string changes;
    for (const SettingsChanged::Change& change : fact.changes) {
      absl::StrAppend(&changes, changes.empty() ? "" : ", ", change.key,
                      " from ", change.before, " to ", change.after);
    }
    return Info(absl::StrCat(fact.by, " changed ", changes), fact.reason);
  }
  MaybeEvent operator()(const KeepChanged& fact) const {
    return Info(absl::StrCat("Version ", fact.model.version, " ", fact.reason));
  }
  template <typename Routine>
  MaybeEvent operator()(const Routine&) const {
    return std::nullopt;
  }
};

}  // namespace

std::optional<NotableEvent> ToNotableEvent(const Fact& fact) {
  return std::visit(Describe{}, fact);
}

std::string WithoutPhase(const std::string& reason, const std::string& phase) {
  if (reason == phase) return "";
  return reason.starts_with(phase + ": ") ? reason.substr(phase.size() + 2)
                                          : reason;
}

}  // namespace diloco
