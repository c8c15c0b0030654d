// What both sides know about pipelined uploads.
#ifndef COMMON_PROTOCOL_PIPELINE_H_
#define COMMON_PROTOCOL_PIPELINE_H_

#include <algorithm>
#include <cstdint>

namespace diloco {

// A worker begins this many uploads ahead of the one that it is sending, so
// that its link stays busy while BeginUpload makes its round trip.
inline constexpr int kUploadsAhead = 3;

// Small parts leave sooner, so more of them may be begun.
constexpr int MostUploadsAhead(uint64_t part_bytes) {
  constexpr uint64_t kBytesAhead = 8 << 20;
  constexpr uint64_t kMostAhead = 15;
  return static_cast<int>(
      std::clamp<uint64_t>(kBytesAhead / std::max<uint64_t>(1, part_bytes),
                           kUploadsAhead, kMostAhead));
}

}  // namespace diloco

#endif  // COMMON_PROTOCOL_PIPELINE_H_
