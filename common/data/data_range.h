// Parts of a run's data as the coordinator leases them: windows of the files
// that the manifest lists, by their place in the file's shuffled order. Used by
// coordinator/core, which hands them out and takes them back, and by the
// worker, which reads them.
//
// What a worker draws is a stream of windows, counted from 0. A grant is the
// next stretch of it, and mixes its ranges: each is used up at the same rate.
#ifndef COMMON_DATA_DATA_RANGE_H_
#define COMMON_DATA_DATA_RANGE_H_

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "common/io/digest.h"

namespace diloco {

// Places [first, first + count) of a file's order in one epoch.
struct DataRange {
  uint32_t file = 0;  // Index among the training files of the run's manifest.
  uint64_t epoch = 0;
  uint64_t first = 0;
  uint64_t count = 0;

  friend bool operator==(const DataRange&, const DataRange&) = default;
};

struct DataGrant {
  uint64_t first = 0;  // In the worker's stream.
  std::vector<DataRange> ranges;

  friend bool operator==(const DataGrant&, const DataGrant&) = default;
};

inline constexpr size_t kMaxGrantRanges = 64;
inline constexpr uint64_t kMaxGrantWindows = uint64_t{1} << 24;

// One of the run's training files. `digest` is the block digest that its
// dataset.json states.
struct DataFile {
  Digest digest;
  uint64_t windows = 0;   // (tokens - 1) / seq_len, rounded down.
  std::string name = {};  // As the run's dataset.json has it.
  // A piece of text that is cheap to read only after the one before it.
  bool follows = false;
  // A piece that follows another, but waits for its own turn to be drawn.
  bool begins_visit = false;
  // The piece of text that the run draws at this index, if that is another one.
  std::optional<uint32_t> drawn_here = std::nullopt;
};

// The shard that a piece of the run's text becomes (common/corpus/recipe.h).
struct TextShard {
  uint32_t piece = 0;
  uint64_t tokens = 0;
  uint64_t fingerprint = 0;  // 0 if no worker has made the shard yet.

  friend bool operator==(const TextShard&, const TextShard&) = default;
};

// A worker's account of the pieces that are assigned to it.
struct TextReport {
  std::vector<TextShard> ready = {};
  std::vector<uint32_t> failed = {};  // Those that waiting will not mend.
  std::string trouble = "";           // The cause of a failure or an outage.

  friend bool operator==(const TextReport&, const TextReport&) = default;
};
// A worker is assigned at most so many, so that its heartbeat can list them.
inline constexpr size_t kMostAssignedPieces = 320;

// Files that have a share of what is drawn together.
struct DataSource {
  double weight = 1;            // Those of all sources add up to 1.
  std::vector<uint32_t> files;  // By index, in order.
  std::string name = {};        // It is their pattern in data.mixture.
};
inline constexpr size_t kMaxSources = 32;
inline constexpr double kMaxWeight = 1e18;  // A weight may count tokens.

// Windows that a file of so many tokens has.
constexpr uint64_t WindowsOf(uint64_t tokens, uint64_t seq_len) {
  return tokens == 0 ? 0 : (tokens - 1) / seq_len;
}

uint64_t WindowsOf(const DataGrant& grant);
// Behind its last window, in the stream.
uint64_t EndOf(const DataGrant& grant);

// For each window of the grant the index of its range. Window k of a range of c
// comes at (2 k + 1) / 2 c of the grant, ties in the order of the ranges.
std::vector<uint8_t> DrawingOrder(const DataGrant& grant);

// What of the grant lies in [first, end) of the stream: a part of each range.
std::vector<DataRange> PartOf(const DataGrant& grant, uint64_t first,
                              uint64_t end);

}  // namespace diloco

#endif  // COMMON_DATA_DATA_RANGE_H_
