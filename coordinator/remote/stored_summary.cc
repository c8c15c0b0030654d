#include "coordinator/remote/stored_summary.h"

#include <string>
#include <utility>

#include "common/base/status_macros.h"
#include "coordinator/remote/sealed.h"
#include "coordinator/store/journal_format.h"
#include "coordinator/store/summary_codec.h"

namespace diloco {
namespace {

absl::Status AddGroup(const v1::JournalGroup& group, JournalSummary& summary) {
  JournalPosition& end = summary.end;
  for (const v1::JournalGroup::Entry& record : group.records()) {
    std::string encoded;
    end.chain = ExtendChain(
        end.chain,
        AppendRecord(record.type(), ++end.records, record.payload(), &encoded));
    RETURN_IF_ERROR(
        AddToSummary({record.type(), end.records, record.payload()}, summary));
  }
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<SummaryAtPoint> ReadStoredSummary(
    const JournalObjects& objects, Threads* threads,
    JournalObjects::Source source) {
  const absl::StatusOr<std::string> bytes =
      objects.bucket().Read(kSummaryObject);
  if (!absl::IsNotFound(bytes.status())) RETURN_IF_ERROR(bytes.status());
  const v1::StoredSummary stored =
      Unseal<v1::StoredSummary>(bytes.value_or(""), "")
          .value_or(v1::StoredSummary());
  absl::StatusOr<JournalSummary> summary = DecodeSummary(stored.summary());
  if (!summary.ok()) return SummaryAtPoint();
  // The copy of a live bucket can have a summary that is ahead of its journal.
  ASSIGN_OR_RETURN(const bool fits,
                   StoreLog(objects, threads, stored.point(), source).HasEnd());
  if (!fits) return SummaryAtPoint();
  return SummaryAtPoint{stored.point(), *std::move(summary)};
}

absl::StatusOr<uint64_t> UpdateStoredSummary(
    const JournalObjects& objects, Threads* threads, uint64_t last,
    const VersionStore& versions, const std::function<bool()>& keep_going) {
  ASSIGN_OR_RETURN(SummaryAtPoint known,
                   ReadStoredSummary(objects, threads, JournalObjects::kCache));
  StoreLog log(objects, threads, known.point, JournalObjects::kCache);
  while (log.size() < last) {
    if (!keep_going()) return absl::CancelledError("asked to stop");
    ASSIGN_OR_RETURN(const auto groups, log.ReadNext());
    for (const v1::JournalGroup& group : groups)
      RETURN_IF_ERROR(AddGroup(group, known.summary));
    if (groups.size() > 1 || log.size() == last)
      DropOldRounds(versions, known.summary);
  }
  v1::StoredSummary stored;
  *stored.mutable_point() = log.end();
  stored.set_summary(EncodeSummary(known.summary));
  const std::string bytes = Seal(stored);
  RETURN_IF_ERROR(objects.bucket().Overwrite(kSummaryObject, bytes));
  return bytes.size();
}

}  // namespace diloco
