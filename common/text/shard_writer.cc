// Implements shard_writer.h.
#include "common/text/shard_writer.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"

namespace diloco {
namespace {

constexpr size_t kBufferBytes = 1 << 20;

}  // namespace

ShardWriter::ShardWriter(FileSystem* fs, const std::string& dir,
                         DatasetManifest::Shard entry, int width)
    : fs_(fs),
      path_(JoinPath(dir, entry.file)),
      temporary_(absl::StrCat(path_, ".tmp")),
      width_(width),
      entry_(std::move(entry)) {}

ShardWriter::~ShardWriter() {
  // Best effort: the error that led here is the one to report.
  if (!stays_) fs_->Remove(temporary_).IgnoreError();
}

absl::StatusOr<std::unique_ptr<ShardWriter>> ShardWriter::Create(
    FileSystem* fs, const std::string& dir, DatasetManifest::Shard entry,
    int width) {
  std::unique_ptr<ShardWriter> writer(
      new ShardWriter(fs, dir, std::move(entry), width));
  if (writer->entry_.file_bytes > 0) RETURN_IF_ERROR(writer->GoOn());
  ASSIGN_OR_RETURN(writer->file_, fs->OpenForWrite(writer->temporary_));
  RETURN_IF_ERROR(writer->file_->Truncate(writer->entry_.file_bytes));
  return writer;
}

absl::Status ShardWriter::GoOn() {
  stays_ = true;
  ASSIGN_OR_RETURN(const std::unique_ptr<ReadableFile> file,
                   fs_->OpenForRead(temporary_));
  std::string bytes;
  for (uint64_t at = 0; at < entry_.file_bytes; at += bytes.size()) {
    bytes.resize(std::min(kDigestRunBytes, entry_.file_bytes - at));
    RETURN_IF_ERROR(file->ReadAt(at, absl::MakeSpan(bytes)));
    digester_.Update(bytes);
  }
  if (digester_.Finish().ToHex() == entry_.digest) return absl::OkStatus();
  return absl::DataLossError(
      absl::StrCat(temporary_, " is not what was written to it"));
}

absl::Status ShardWriter::Append(absl::Span<const int32_t> ids,
                                 uint64_t text_bytes) {
  size_t at = buffer_.size();
  buffer_.resize(at + ids.size() * width_);
  for (const int32_t id : ids) {
    for (int byte = 0; byte < width_; ++byte) {
      buffer_[at++] =
          static_cast<char>(static_cast<uint32_t>(id) >> (8 * byte));
    }
    entry_.max_id = std::max(entry_.max_id, static_cast<uint32_t>(id));
  }
  entry_.tokens += ids.size();
  entry_.documents += 1;
  entry_.text_bytes += text_bytes;
  return buffer_.size() >= kBufferBytes ? Flush() : absl::OkStatus();
}

absl::Status ShardWriter::Flush() {
  RETURN_IF_ERROR(file_->WriteAt(entry_.file_bytes, buffer_));
  digester_.Update(buffer_);
  entry_.file_bytes += buffer_.size();
  buffer_.clear();
  return absl::OkStatus();
}

absl::StatusOr<DatasetManifest::Shard> ShardWriter::Save() {
  RETURN_IF_ERROR(Flush());
  RETURN_IF_ERROR(file_->Sync());
  stays_ = true;
  entry_.digest = digester_.Finish().ToHex();
  return entry_;
}

absl::Status ShardWriter::Publish() {
  RETURN_IF_ERROR(fs_->Rename(temporary_, path_));
  stays_ = true;
  return absl::OkStatus();
}

}  // namespace diloco
