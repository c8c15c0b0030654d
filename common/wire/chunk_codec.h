// The lossless stage: a chunk of a transfer may travel as one Zstandard frame.
// What lies on disks, digests and offsets are of the bytes themselves, so both
// sides can do without it at any time. Thread-safe.
#ifndef COMMON_WIRE_CHUNK_CODEC_H_
#define COMMON_WIRE_CHUNK_CODEC_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"

namespace diloco {

// Compresses `data` in place where that saves something, and returns how many
// bytes it had; 0: it stays as it is.
uint32_t ShrinkChunk(std::string* data);

// Puts back a chunk that arrived with `raw_bytes` other than 0. Allocates those
// and no more, whatever the frame says. INVALID_ARGUMENT, `data` unchanged:
// `raw_bytes` is above kMaxChunkBytes, or `data` is no frame of so many bytes.
absl::Status RestoreChunk(uint32_t raw_bytes, std::string* data);

}  // namespace diloco

#endif  // COMMON_WIRE_CHUNK_CODEC_H_
