#include "coordinator/store/partial_journal.h"

#include <memory>
#include <vector>

#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "common/base/status_macros.h"
#include "coordinator/store/journal_format.h"
#include "coordinator/store/journal_summary.h"
#include "coordinator/store/state_dir.h"

namespace diloco {
namespace {

constexpr size_t kFillBytes = 1 << 20;

// Returns the header of the second segment if the first one is empty.
absl::StatusOr<SegmentHeader> HeaderAfterHole(FileSystem* fs,
                                              const std::string& dir) {
  RETURN_IF_ERROR(
      ReadFile(fs, JoinPath(dir, SegmentName(1)), kSegmentHeaderBytes)
          .status());
  ASSIGN_OR_RETURN(const auto second,
                   fs->OpenForRead(JoinPath(dir, SegmentName(2))));
  std::string bytes(kSegmentHeaderBytes, '\0');
  RETURN_IF_ERROR(second->ReadAt(0, absl::MakeSpan(bytes)));
  return ParseSegmentHeader(bytes);
}

absl::Status WriteEarlyRecords(
    WritableFile& file, const SegmentHeader& next,
    absl::FunctionRef<absl::Status(const Journal::Visitor&)> read) {
  std::string buffer = EncodeSegmentHeader({});
  uint64_t written = 0;
  SegmentHeader reached = {.number = next.number};
  RETURN_IF_ERROR(read([&](const Journal::Record& record) -> absl::Status {
    if (record.sequence >= next.first_sequence) return absl::OkStatus();
    reached.first_sequence = record.sequence + 1;
    reached.chain = ExtendChain(
        reached.chain,
        AppendRecord(record.type, record.sequence, record.payload, &buffer));
    if (buffer.size() < kFillBytes) return absl::OkStatus();
    RETURN_IF_ERROR(file.WriteAt(written, buffer));
    written += buffer.size();
    buffer.clear();
    return absl::OkStatus();
  }));
  if (reached != next)
    return absl::DataLossError("the early records do not lead to the summary");
  RETURN_IF_ERROR(file.WriteAt(written, buffer));
  RETURN_IF_ERROR(file.Truncate(written + buffer.size()));
  return file.Sync();
}

}  // namespace

absl::Status RemoveJournal(FileSystem* fs, const std::string& dir) {
  ASSIGN_OR_RETURN(const std::vector<std::string> names, fs->List(dir));
  for (const std::string& name : names) {
    if (name.starts_with("journal-") || name.starts_with("journal."))
      RETURN_IF_ERROR(fs->Remove(JoinPath(dir, name)));
  }
  return fs->SyncDir(dir);
}

absl::Status BeginJournalAfter(FileSystem* fs, const std::string& dir,
                               JournalSummary summary) {
  JournalPosition& end = summary.end;
  end.segment = 2;
  RETURN_IF_ERROR(WriteFileAtomic(fs, JoinPath(dir, SegmentName(1)),
                                  EncodeSegmentHeader({})));
  RETURN_IF_ERROR(SaveSummary(fs, dir, summary));
  return WriteFileAtomic(
      fs, JoinPath(dir, SegmentName(end.segment)),
      EncodeSegmentHeader({end.segment, end.records + 1, end.chain}));
}

uint64_t MissingEarlyRecords(FileSystem* fs, const std::string& dir) {
  return HeaderAfterHole(fs, dir).value_or(SegmentHeader()).first_sequence - 1;
}

absl::Status FillInEarlyRecords(
    FileSystem* fs, const std::string& dir,
    absl::FunctionRef<absl::Status(const Journal::Visitor&)> read) {
  ASSIGN_OR_RETURN(const SegmentHeader next, HeaderAfterHole(fs, dir));
  const std::string path = JoinPath(dir, SegmentName(1));
  const std::string partial = path + ".tmp";
  ASSIGN_OR_RETURN(const auto file, fs->OpenForWrite(partial));
  absl::Status status = WriteEarlyRecords(*file, next, read);
  if (status.ok()) status = fs->Rename(partial, path);
  if (status.ok()) return fs->SyncDir(dir);
  fs->Remove(partial).IgnoreError();
  return status;
}

}  // namespace diloco
