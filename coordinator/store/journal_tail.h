// Reads the records that a journal has gained since a scan, without reading the
// earlier ones again. This is safe while a coordinator appends.
#ifndef COORDINATOR_STORE_JOURNAL_TAIL_H_
#define COORDINATOR_STORE_JOURNAL_TAIL_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "common/io/file_system.h"
#include "coordinator/store/journal.h"

namespace diloco {

// JournalTail is not thread-safe.
class JournalTail {
 public:
  // Makes the next read continue after this record.
  void MovePast(const Journal::Record& record);

  // Visits the new records and moves past them. It fails if the journal has
  // been replaced, cut or damaged. A scan from the start then tells which.
  absl::Status ReadMore(FileSystem* fs, const std::string& dir,
                        const Journal::Visitor& visit);

 private:
  absl::Status ReadSegment(const ReadableFile& file, uint32_t segment,
                           const Journal::Visitor& visit);

  // The position and payload of the last record that was read.
  uint32_t segment_ = 0;
  uint64_t offset_ = 0;
  uint64_t sequence_ = 0;
  std::string payload_;
};

}  // namespace diloco

#endif  // COORDINATOR_STORE_JOURNAL_TAIL_H_
