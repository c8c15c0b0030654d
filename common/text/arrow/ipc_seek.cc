// Finds a record batch in an Arrow stream, which has no index.
#include <arrow/buffer.h>
#include <arrow/ipc/message.h>

#include <algorithm>
#include <cstring>

#include "common/text/arrow/columns.h"

namespace diloco {
namespace {

// A message starts at a multiple of 8, with 0xFFFFFFFF and its header's length.
constexpr int64_t kPrefixBytes = 8;
constexpr int64_t kSearchBytes = 1 << 20;

// Returns the end of the record batch that starts at `at`, or else 0.
int64_t EndOfBatch(arrow::io::RandomAccessFile& stream, int64_t at) {
  int32_t prefix[2] = {};
  Unwrap(stream.ReadAt(at, kPrefixBytes, prefix));
  if (prefix[0] != -1 || prefix[1] <= 0 || prefix[1] > kSearchBytes) return 0;
  const auto message = arrow::ipc::Message::Open(
      Unwrap(stream.ReadAt(at + kPrefixBytes, prefix[1])), nullptr);
  if (!message.ok() ||
      (*message)->type() != arrow::ipc::MessageType::RECORD_BATCH)
    return 0;
  const int64_t body = at + kPrefixBytes + prefix[1];
  const int64_t length = (*message)->body_length();
  return length >= 0 && length <= Unwrap(stream.GetSize()) - body
             ? body + length
             : 0;
}

// Returns the last batch before the byte `end` that has the same prefix as the
// one at `known`. UTF-8 has no byte 0xFF, so text cannot imitate a batch.
int64_t SearchBackwards(arrow::io::RandomAccessFile& stream, int64_t known,
                        int64_t end) {
  const auto prefix = Unwrap(stream.ReadAt(known, kPrefixBytes));
  for (end -= end % kPrefixBytes; end > known;) {
    const int64_t first = (end - 1) / kSearchBytes * kSearchBytes;
    const auto block = Unwrap(stream.ReadAt(first, end - first));
    while (end > std::max(first, known)) {
      end -= kPrefixBytes;
      if (std::memcmp(block->data() + end - first, prefix->data(),
                      kPrefixBytes) == 0 &&
          EndOfBatch(stream, end) > 0)
        return end;
    }
  }
  return known;
}

}  // namespace

int64_t SkipBatches(arrow::io::RandomAccessFile& stream, int64_t begin) {
  int64_t at = Unwrap(stream.Tell());
  int64_t end = EndOfBatch(stream, at);
  // A search reads half a batch, and a walk one block for each batch.
  if (end > 0 && (begin - at) / (end - at) > (end - at) / kSearchBytes)
    at = SearchBackwards(stream, at, begin);
  for (end = EndOfBatch(stream, at); end > 0 && end < begin;
       end = EndOfBatch(stream, at))
    at = end;
  Check(stream.Seek(at));
  return end;
}

}  // namespace diloco
