#include "coordinator/history/round_record.h"

namespace diloco {

void RoundRecord::Add(const Fact& fact) {
  const bool open = !closed.has_value() && !undone;
  if (const auto* opening = std::get_if<RoundOpened>(&fact)) {
    opened = *opening;
  } else if (const auto* extension = std::get_if<RoundExtended>(&fact)) {
    extended.push_back(*extension);
  } else if (const auto* added = std::get_if<LeaseAdded>(&fact)) {
    late.push_back(*added);
  } else if (const auto* update = std::get_if<UpdateCommitted>(&fact)) {
    // The sketch is most of the record, and no reader uses it.
    (updates[update->worker] = *update).sketch = std::vector<float>();
  } else if (const auto* refusal = std::get_if<UpdateRefused>(&fact)) {
    refused.push_back(*refusal);
  } else if (const auto* withdrawn = std::get_if<UpdateWithdrawn>(&fact)) {
    if (open) updates.erase(withdrawn->worker);
  } else if (const auto* close = std::get_if<RoundClosed>(&fact)) {
    closed = *close;
  } else if (const auto* version = std::get_if<VersionPublished>(&fact)) {
    published = *version;
  } else if (std::holds_alternative<EpochStarted>(fact)) {
    restarted |= open;
  } else if (std::holds_alternative<LineageStarted>(fact)) {
    undone |= !HasEnded();
  }
}

}  // namespace diloco
