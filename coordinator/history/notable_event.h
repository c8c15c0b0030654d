// Picks the journal records that an operator wants to hear about, and puts them
// into words for the status page.
#ifndef COORDINATOR_HISTORY_NOTABLE_EVENT_H_
#define COORDINATOR_HISTORY_NOTABLE_EVENT_H_

#include <optional>
#include <string>

#include "coordinator/core/facts.h"
#include "coordinator/history/figures.h"

namespace diloco {

struct NotableEvent {
  bool warning = false;
  std::string text;
  double time = kNotKnown;
};

// Returns nothing for routine records, such as those of a normal round.
std::optional<NotableEvent> ToNotableEvent(const Fact& fact);

// Removes the phase's name from the start of `reason`, for a text that already
// names the phase. "paused: lunch" becomes "lunch", and "paused" becomes "".
std::string WithoutPhase(const std::string& reason, const std::string& phase);

}  // namespace diloco

#endif  // COORDINATOR_HISTORY_NOTABLE_EVENT_H_
