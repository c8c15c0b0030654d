// Writes one shard of token ids under a temporary name. Used by tokenize.
#ifndef COMMON_TEXT_SHARD_WRITER_H_
#define COMMON_TEXT_SHARD_WRITER_H_

#include <cstdint>
#include <memory>
#include <string>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/types/span.h"
#include "common/data/dataset_manifest.h"
#include "common/io/digest.h"
#include "common/io/file_system.h"

namespace diloco {

// One thread. The file appears under its name only with Publish; an object
// that goes away before removes what it wrote, unless it was saved.
class ShardWriter {
 public:
  // `entry.file` and `entry.split` are set; the rest is counted here. Or it is
  // what Save returned: then writing goes on behind it, and DATA_LOSS or
  // NOT_FOUND says that the file is not what it was.
  static absl::StatusOr<std::unique_ptr<ShardWriter>> Create(
      FileSystem* fs, const std::string& dir, DatasetManifest::Shard entry,
      int width);
  ~ShardWriter();

  // One document of `text_bytes` bytes.
  absl::Status Append(absl::Span<const int32_t> ids, uint64_t text_bytes);
  // Everything so far is durable under the temporary name after this, and stays
  // there.
  absl::StatusOr<DatasetManifest::Shard> Save();
  absl::Status Publish();
  uint64_t tokens() const { return entry_.tokens; }

 private:
  ShardWriter(FileSystem* fs, const std::string& dir,
              DatasetManifest::Shard entry, int width);
  absl::Status Flush();
  // What lies there has the size and the digest that the entry says.
  absl::Status GoOn();

  FileSystem* const fs_;
  const std::string path_;
  const std::string temporary_;
  const int width_;
  DatasetManifest::Shard entry_;
  std::unique_ptr<WritableFile> file_;
  BlockDigester digester_;
  std::string buffer_;
  bool stays_ = false;
};

}  // namespace diloco

#endif  // COMMON_TEXT_SHARD_WRITER_H_
