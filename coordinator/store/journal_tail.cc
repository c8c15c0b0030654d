#include "coordinator/store/journal_tail.h"

#include <optional>

#include "common/base/status_macros.h"
#include "coordinator/store/journal_format.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

absl::Status Discontinued() {
  return absl::AbortedError(
      "the journal does not continue from the last record that was read");
}

}  // namespace

void JournalTail::MovePast(const Journal::Record& record) {
  segment_ = record.segment;
  offset_ = record.offset;
  sequence_ = record.sequence;
  payload_.assign(record.payload.data(), record.payload.size());
}

absl::Status JournalTail::ReadMore(FileSystem* fs, const std::string& dir,
                                   const Journal::Visitor& visit) {
  for (uint32_t segment = segment_;; ++segment) {
    // A segment is complete only if the next one existed before it was read.
    const bool sealed = fs->Exists(JoinPath(dir, SegmentName(segment + 1)));
    ASSIGN_OR_RETURN(const auto file,
                     fs->OpenForRead(JoinPath(dir, SegmentName(segment))));
    RETURN_IF_ERROR(ReadSegment(*file, segment, visit));
    if (!sealed) return absl::OkStatus();
  }
}

absl::Status JournalTail::ReadSegment(const ReadableFile& file,
                                      uint32_t segment,
                                      const Journal::Visitor& visit) {
  const uint64_t start = segment == segment_ ? offset_ : kSegmentHeaderBytes;
  ASSIGN_OR_RETURN(const uint64_t size, file.Size());
  if (size < start) return Discontinued();
  // A mapping would fault when a restarting coordinator cuts a torn tail.
  std::string bytes(size - start, '\0');
  RETURN_IF_ERROR(file.ReadAt(start, absl::MakeSpan(bytes)));
  uint64_t at = 0;
  if (segment == segment_) {
    const std::optional<RecordView> last = ParseRecord(bytes, 0);
    if (!last.has_value() || last->sequence != sequence_ ||
        last->payload != payload_) {
      return Discontinued();
    }
    at = last->end;
  }
  while (const std::optional<RecordView> next = ParseRecord(bytes, at)) {
    if (next->sequence != sequence_ + 1) return Discontinued();
    const Journal::Record record = {next->type, next->sequence, next->payload,
                                    segment, start + at};
    RETURN_IF_ERROR(visit(record));
    MovePast(record);
    at = next->end;
  }
  if (FindRecordAfter(bytes, at, sequence_).has_value()) return Discontinued();
  return absl::OkStatus();
}

}  // namespace diloco
