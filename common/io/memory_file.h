// Implements a file that exists only in memory.
#ifndef COMMON_IO_MEMORY_FILE_H_
#define COMMON_IO_MEMORY_FILE_H_

#include <cstdint>
#include <string>
#include <utility>

#include "absl/status/status.h"
#include "absl/status/statusor.h"
#include "absl/strings/string_view.h"
#include "absl/types/span.h"
#include "common/io/file_system.h"

namespace diloco {

// Several threads may read at once, but a write needs exclusive access.
class MemoryFile final : public ReadableFile, public WritableFile {
 public:
  explicit MemoryFile(std::string bytes = "") : bytes_(std::move(bytes)) {}

  std::string Take() { return std::move(bytes_); }

  absl::Status ReadAt(uint64_t offset, absl::Span<char> out) const override {
    if (offset > bytes_.size() || out.size() > bytes_.size() - offset)
      return absl::OutOfRangeError("read past the end of a file in memory");
    bytes_.copy(out.data(), out.size(), offset);
    return absl::OkStatus();
  }
  absl::StatusOr<uint64_t> Size() const override { return bytes_.size(); }
  absl::StatusOr<absl::Span<const char>> Map() override {
    return absl::MakeConstSpan(bytes_);
  }

  absl::Status WriteAt(uint64_t offset, absl::string_view bytes) override {
    if (offset > bytes_.size()) bytes_.resize(offset);
    bytes_.replace(offset, bytes.size(), bytes.data(), bytes.size());
    return absl::OkStatus();
  }
  absl::Status Sync() override { return absl::OkStatus(); }
  void StartWriteBack() override {}
  absl::Status Truncate(uint64_t size) override {
    bytes_.resize(size);
    return absl::OkStatus();
  }
  absl::Status Reserve(uint64_t size) override {
    bytes_.reserve(size);
    return absl::OkStatus();
  }

 private:
  std::string bytes_;
};

}  // namespace diloco

#endif  // COMMON_IO_MEMORY_FILE_H_
