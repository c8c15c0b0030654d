#include "common/wire/chunk_codec.h"

#include <zstd.h>

#include "absl/strings/str_cat.h"
#include "common/wire/limits.h"

namespace diloco {
namespace {

// Several times faster than any line between sites; higher levels gain less
// than a percent on updates.
constexpr int kLevel = 1;

}  // namespace

uint32_t ShrinkChunk(std::string* data) {
  // Not even a byte longer: what does not shrink stays.
  std::string frame(data->size(), '\0');
  const size_t bytes = ZSTD_compress(frame.data(), frame.size(), data->data(),
                                     data->size(), kLevel);
  if (ZSTD_isError(bytes) != 0 || bytes >= data->size()) return 0;
  frame.resize(bytes);
  const auto raw_bytes = static_cast<uint32_t>(data->size());
  data->swap(frame);
  return raw_bytes;
}

absl::Status RestoreChunk(uint32_t raw_bytes, std::string* data) {
  if (raw_bytes > kMaxChunkBytes) {
    return absl::InvalidArgumentError(
        absl::StrCat("a compressed chunk is said to have ", raw_bytes,
                     " bytes, the limit is ", kMaxChunkBytes));
  }
  std::string raw(raw_bytes, '\0');
  const size_t bytes =
      ZSTD_decompress(raw.data(), raw.size(), data->data(), data->size());
  if (ZSTD_isError(bytes) != 0) {
    return absl::InvalidArgumentError(
        absl::StrCat("a compressed chunk is not a Zstandard frame of ",
                     raw_bytes, " bytes: ", ZSTD_getErrorName(bytes)));
  }
  if (bytes != raw_bytes) {
    return absl::InvalidArgumentError(absl::StrCat("a compressed chunk has ",
                                                   bytes,
                                                   " bytes, it is said to "
                                                   "have ",
                                                   raw_bytes));
  }
  data->swap(raw);
  return absl::OkStatus();
}

}  // namespace diloco
