// The bytes of a text file in order, unpacked when it is compressed. Used by
// documents.cc.
#ifndef COMMON_TEXT_TEXT_SOURCE_H_
#define COMMON_TEXT_TEXT_SOURCE_H_

#include <cstdint>
#include <memory>
#include <string>

#include "absl/status/statusor.h"
#include "common/io/file_system.h"

namespace diloco {

// Stands for standard input.
inline constexpr char kStandardInput[] = "-";

// `magic` is the start of a file.
bool IsGzip(absl::string_view magic);
bool IsZstd(absl::string_view magic);

// One thread.
class TextSource {
 public:
  // gzip and Zstandard are found by content, several members or frames one
  // behind the other included.
  static absl::StatusOr<std::unique_ptr<TextSource>> Open(
      FileSystem* fs, const std::string& path, bool small_reads = false);

  virtual ~TextSource() = default;
  // Replaces `bytes` by the next ones, at most about a megabyte; none at the
  // end. DATA_LOSS for a compressed file that is damaged or cut short.
  virtual absl::Status Next(std::string* bytes) = 0;
  // Read of the file itself, for progress.
  virtual uint64_t position() const = 0;
  // Continues at this byte. Only a plain file can, and others return false.
  virtual bool Seek(uint64_t /*position*/) { return false; }
};

// The rest of `source`, which is the file `path`. INVALID_ARGUMENT when it is
// more than `limit`.
absl::StatusOr<std::string> ReadText(TextSource* source,
                                     const std::string& path,
                                     uint64_t limit = uint64_t{1} << 30);

}  // namespace diloco

#endif  // COMMON_TEXT_TEXT_SOURCE_H_
