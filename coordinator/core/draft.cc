#include "coordinator/core/draft.h"

#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/logging.h"
#include "coordinator/core/overlap.h"
#include "coordinator/core/parts.h"
#include "coordinator/core/soft.h"
#include "coordinator/core/stuck_workers.h"

namespace diloco {

void Draft::Hear(const Event& event) {
  HearEvent(soft_, event, now_);
  const auto* update = std::get_if<UpdateVerifiedEvent>(&event);
  if (update != nullptr && !policy_.stagger)
    SumUploads(soft_, *update, state_.fragments.size(), now_);
}

void Draft::Add(Fact fact) {
  const absl::Status status = Evolve(state_, fact);
  DILOCO_CHECK(status.ok())
      << "internal error: invalid journal record: " << status.ToString();
  NoteMisses(policy(), state_, soft_, fact, now_);
  NoteReturn(state_, soft_, fact, now_);
  NoteOverlap(state_, soft_, fact, now_);
  NoteFact(soft_, fact, now_);
  decision_.facts.push_back(std::move(fact));
}

void Draft::Say(absl::string_view reason) {
  if (!decision_.reason.empty()) decision_.reason += "; ";
  absl::StrAppend(&decision_.reason, reason);
}

}  // namespace diloco
