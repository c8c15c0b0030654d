// Joins the records that a round repeats for each of its parts, so that `watch`
// prints one line for each event.
#ifndef COORDINATOR_CLI_PART_EVENTS_H_
#define COORDINATOR_CLI_PART_EVENTS_H_

#include <cmath>
#include <cstdint>
#include <map>
#include <string>

#include "diloco/v1/journal.pb.h"

namespace diloco {

class PartEvents {
 public:
  explicit PartEvents(uint32_t parts) : parts_(parts) {}

  // Returns whether to print `record`, which then describes all parts.
  bool Join(v1::Record& record) {
    if (parts_ == 1) return true;
    switch (record.fact_case()) {
      case v1::Record::kRoundOpened: {
        v1::RoundOpenedFact& opened = *record.mutable_round_opened();
        if (opened.fragment() == 0) base_version_ = 0;
        opened.set_base_version(base_version_ += opened.base_version());
        uploads_.clear();
        return IsLast(opened);
      }
      case v1::Record::kUpdateCommitted:
        return Completes(*record.mutable_update_committed());
      case v1::Record::kUpdateWithdrawn:
        uploads_.erase(record.update_withdrawn().worker());
        return true;
      case v1::Record::kVersionPublished: {
        v1::VersionPublishedFact& made = *record.mutable_version_published();
        made.set_version(made.model_version());
        return IsLast(made);
      }
      case v1::Record::kRoundExtended:
        return IsLast(*record.mutable_round_extended());
      case v1::Record::kLeaseAdded:
        return IsLast(*record.mutable_lease_added());
      case v1::Record::kUpdateRefused:
        return IsLast(*record.mutable_update_refused());
      case v1::Record::kRoundClosed:
        return IsLast(*record.mutable_round_closed());
      default:
        return !record.has_snapshot_written();
    }
  }

 private:
  struct Upload {
    uint32_t parts = 0;
    uint64_t bytes = 0;
    double norm = 0;
  };

  template <typename Fact>
  bool IsLast(Fact& fact) const {
    const bool last = fact.fragment() + 1 == parts_;
    fact.clear_fragment();
    return last;
  }

  bool Completes(v1::UpdateCommittedFact& part) {
    Upload& sum = uploads_[part.worker()];
    sum = {sum.parts + 1, sum.bytes + part.value().bytes(),
           std::hypot(sum.norm, part.norm())};
    part.clear_fragment();
    part.mutable_value()->set_bytes(sum.bytes);
    part.set_norm(sum.norm);
    return sum.parts == parts_;
  }

  uint32_t parts_;
  uint64_t base_version_ = 0;
  std::map<std::string, Upload> uploads_;  // By worker.
};

}  // namespace diloco

#endif  // COORDINATOR_CLI_PART_EVENTS_H_
