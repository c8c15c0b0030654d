// Lets Arrow read a file through its caller, since the file may be far away.
#include <arrow/buffer.h>

#include <algorithm>

#include "common/text/arrow/columns.h"

namespace diloco {
namespace {

class TableFile final : public arrow::io::RandomAccessFile {
 public:
  TableFile(ColumnRequest request, arrow::MemoryPool* pool)
      : request_(std::move(request)), pool_(pool) {}

  arrow::Status Close() override { return arrow::Status::OK(); }
  bool closed() const override { return false; }
  arrow::Result<int64_t> GetSize() override { return request_.size; }
  arrow::Result<int64_t> Tell() const override { return position_; }
  arrow::Status Seek(int64_t position) override {
    if (position < 0) return arrow::Status::IOError("a negative offset");
    position_ = std::min(position, request_.size);
    return arrow::Status::OK();
  }

  arrow::Result<int64_t> Read(int64_t bytes, void* out) override {
    bytes = Available(bytes);
    if (!request_.read_at(position_, bytes, static_cast<char*>(out)))
      return arrow::Status::IOError("cannot read");
    position_ += bytes;
    return bytes;
  }
  arrow::Result<std::shared_ptr<arrow::Buffer>> Read(int64_t bytes) override {
    ARROW_ASSIGN_OR_RAISE(std::shared_ptr<arrow::Buffer> buffer,
                          arrow::AllocateBuffer(Available(bytes), pool_));
    ARROW_RETURN_NOT_OK(Read(bytes, buffer->mutable_data()));
    return buffer;
  }

 private:
  int64_t Available(int64_t bytes) const {
    return std::clamp<int64_t>(bytes, 0, request_.size - position_);
  }

  const ColumnRequest request_;
  arrow::MemoryPool* const pool_;
  int64_t position_ = 0;
};

}  // namespace

std::shared_ptr<arrow::io::RandomAccessFile> OpenTableFile(
    const ColumnRequest& request, arrow::MemoryPool* pool) {
  return std::make_shared<TableFile>(request, pool);
}

}  // namespace diloco
