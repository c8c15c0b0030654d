// Fuzzes the frames of every codec behind their checksums, as updates and
// snapshots hold them. The first byte chooses the codec. The pieces are two
// bytes of length, a frame, the prefix of a part file, and a compressed chunk.
#include <algorithm>
#include <cmath>
#include <cstring>

#include "common/io/crc32c.h"
#include "common/tensor/codec.h"
#include "common/tensor/part_file.h"
#include "common/wire/chunk_codec.h"
#include "tests/fuzz/pieces.h"

namespace diloco::fuzz {
namespace {

constexpr size_t kMostElements = 2048;

bool AllFinite(const std::vector<float>& values) {
  return std::ranges::all_of(values, [](float x) { return std::isfinite(x); });
}

// Every CPU path decodes the same values, and the coordinator accepts only an
// update that decodes to finite ones.
void FuzzFrame(Codec codec, size_t elements, std::string frame) {
  frame.resize(EncodedBytes(codec, elements));
  std::vector<float> values(elements), other(elements);
  DecodeOnPath(CpuPath::kPortable, codec, frame, absl::MakeSpan(values));
  for (const CpuPath path : kCpuPaths) {
    if (!CpuHasPath(path)) continue;
    DecodeOnPath(path, codec, frame, absl::MakeSpan(other));
    DILOCO_CHECK(std::ranges::equal(values, other, [](float a, float b) {
      return a == b || (std::isnan(a) && std::isnan(b));
    })) << CpuPathName(path);
  }
  const auto count = static_cast<int64_t>(elements);
  const FrameEntry entry = {PartPrefixBytes(count),
                            static_cast<uint32_t>(frame.size()), Crc32c(frame)};
  PartScreen screen({.codec = codec, .fragment = 0, .elements = count});
  const absl::Status fed = screen.Feed(
      SerializePartPrefix({.codec = codec, .elements = count}, {entry}) +
      frame);
  const bool good =
      AllFinite(values) && !FindBadScale(codec, frame, elements).has_value();
  DILOCO_CHECK(fed.ok() == good) << fed;
  DILOCO_CHECK(screen.Finish().ok() == good);
}

// Writes the checksum of the bytes from `begin` to `end` behind them.
void PutChecksum(std::string& bytes, size_t begin, size_t end) {
  if (end + sizeof(uint32_t) > bytes.size()) return;
  const uint32_t crc = Crc32c(bytes.substr(begin, end - begin));
  std::memcpy(&bytes[end], &crc, sizeof(crc));
}

// A prefix that is accepted is exactly the one that a writer would produce.
void FuzzPrefix(std::string bytes) {
  PutChecksum(bytes, 0, kPartHeaderBytes - sizeof(uint32_t));
  const auto header = ParsePartHeader(bytes);
  if (!header.ok()) return;
  PutChecksum(bytes, kPartHeaderBytes,
              PartPrefixBytes(header->elements) - 2 * sizeof(uint32_t));
  const auto prefix = ParsePartPrefix(bytes);
  if (!prefix.ok()) return;
  DILOCO_CHECK(
      bytes.starts_with(SerializePartPrefix(prefix->header, prefix->frames)));
}

void FuzzChunk(uint32_t raw_bytes, const std::string& chunk) {
  std::string data = chunk;
  const bool restored = RestoreChunk(raw_bytes, &data).ok();
  DILOCO_CHECK(restored ? data.size() == raw_bytes : data == chunk);
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace diloco;
  const fuzz::Pieces input(data, size);
  uint16_t length = 0;
  input[0].copy(reinterpret_cast<char*>(&length), sizeof(length));
  const size_t elements = std::max<size_t>(1, length % fuzz::kMostElements);
  fuzz::FuzzFrame(kCodecs[input.Choice(std::size(kCodecs))], elements,
                  input[1]);
  fuzz::FuzzPrefix(input[2]);
  if (!input[3].empty()) fuzz::FuzzChunk(elements, input[3]);
  return 0;
}
