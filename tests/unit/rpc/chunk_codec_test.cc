#include "common/wire/chunk_codec.h"

#include <random>

#include "common/rpc/channel.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

// Bytes of 4-bit values that are mostly small, as those of E3M0 are.
std::string Compressible(size_t size) {
  std::mt19937 random(7);
  std::string bytes(size, '\0');
  for (char& byte : bytes) byte = static_cast<char>(random() & random() & 0x77);
  return bytes;
}

std::string Noise(size_t size) {
  std::mt19937 random(7);
  std::string bytes(size, '\0');
  for (char& byte : bytes) byte = static_cast<char>(random() >> 24);
  return bytes;
}

TEST_CASE("a chunk that shrinks comes back as it was") {
  for (const size_t size : {size_t{1000}, size_t{65'537}, size_t{1} << 20}) {
    const std::string bytes = Compressible(size);
    std::string chunk = bytes;
    REQUIRE(ShrinkChunk(&chunk) == size);
    CHECK(chunk.size() < size * 8 / 10);
    REQUIRE(RestoreChunk(static_cast<uint32_t>(size), &chunk).ok());
    CHECK((chunk == bytes));
  }
}

TEST_CASE("a chunk that does not shrink stays as it is") {
  for (const size_t size : {size_t{0}, size_t{1}, size_t{100'000}}) {
    const std::string bytes = Noise(size);
    std::string chunk = bytes;
    CHECK(ShrinkChunk(&chunk) == 0);
    CHECK((chunk == bytes));
  }
}

TEST_CASE("a hostile frame is refused within the size that is allowed") {
  const std::string bytes = Compressible(50'000);
  std::string good = bytes;
  REQUIRE(ShrinkChunk(&good) == bytes.size());
  const auto refused = [](std::string frame, uint32_t raw_bytes) {
    const std::string before = frame;
    const absl::Status status = RestoreChunk(raw_bytes, &frame);
    INFO(status);
    CHECK((frame == before));
    return absl::IsInvalidArgument(status);
  };
  CHECK(refused(good, 49'999));  // A bomb: more than it says.
  CHECK(refused(good, 50'001));
  CHECK(refused(good, kMaxChunkBytes + 1));
  CHECK(refused("", 1));
  CHECK(refused("no frame at all", 15));
  CHECK(refused(good.substr(0, good.size() / 2), 50'000));
  CHECK(refused(good + good, 50'000));
  // One whose content is a mebibyte of zeros, as small as they get.
  std::string bomb(kMaxChunkBytes, '\0');
  REQUIRE(ShrinkChunk(&bomb) == kMaxChunkBytes);
  REQUIRE(bomb.size() < 200);
  CHECK(refused(bomb, 1000));
  CHECK(refused(bomb + bomb, kMaxChunkBytes));
}

TEST_CASE("frames with damaged bytes never give more than they say") {
  const std::string bytes = Compressible(4'000);
  std::string good = bytes;
  REQUIRE(ShrinkChunk(&good) == bytes.size());
  std::mt19937 random(3);
  for (int i = 0; i < 5'000; ++i) {
    std::string frame = good;
    const int damages = 1 + static_cast<int>(random() % 4);
    for (int k = 0; k < damages; ++k) {
      frame[random() % frame.size()] = static_cast<char>(random());
    }
    if (RestoreChunk(4'000, &frame).ok()) CHECK(frame.size() == 4'000);
  }
}

}  // namespace
}  // namespace diloco
