// Windows of a shard: bounds, order, restart, manifest.
#include "worker/data/token_dataset.h"

#include <algorithm>
#include <filesystem>
#include <set>
#include <string>
#include <vector>

#include "common/base/status_macros.h"
#include "common/data/dataset_manifest.h"
#include "common/data/mixed_order.h"
#include "common/data/permutation.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"
#include "tests/unit/data/data_files.h"

namespace diloco {
namespace {

using testing::Bytes;
using testing::Counting;
using testing::kFs;
using testing::LoggedBy;

absl::StatusOr<TokenDataset> Open(const std::string& path, uint32_t seq_len,
                                  uint64_t vocab = 1000, uint64_t seed = 1,
                                  TokenFormat format = TokenFormat::kUint16) {
  ASSIGN_OR_RETURN(std::vector<TokenShard> shards,
                   OpenTokenShards(kFs, {path}, format));
  return TokenDataset::FromShards(
      std::move(shards), {.seq_len = seq_len, .vocab = vocab, .seed = seed});
}

DatasetManifest::Shard ShardOf(const std::string& file, uint64_t bytes) {
  DatasetManifest::Shard shard;
  shard.split = "train";
  shard.file = file;
  shard.file_bytes = bytes;
  return shard;
}

TEST_CASE("C1.2 files shorter than one window are refused with the numbers") {
  const TempDir dir;
  for (const size_t tokens : {0, 1, 128}) {
    const std::string path =
        dir.Write(std::to_string(tokens), Bytes(Counting(tokens, 9)));
    const absl::Status status = Open(path, 128).status();
    REQUIRE(status.code() == absl::StatusCode::kInvalidArgument);
    REQUIRE_THAT(std::string(status.message()),
                 Catch::Contains(path) &&
                     Catch::Contains(std::to_string(tokens) + " tokens") &&
                     Catch::Contains("129"));
  }
  for (const size_t tokens : {129, 130}) {
    const auto data = Open(
        dir.Write(std::to_string(tokens), Bytes(Counting(tokens, 9))), 128);
    REQUIRE(data.ok());
    REQUIRE(data->windows() == 1);
    REQUIRE(data->Next(0, 1)->size() == 129);
  }
  // 257 ids are exactly two windows that share one id.
  REQUIRE(Open(dir.Write("257", Bytes(Counting(257, 9))), 128)->windows() == 2);
  REQUIRE(Open(dir.Write("256", Bytes(Counting(256, 9))), 128)->windows() == 1);
}

TEST_CASE("several shards are one row of windows, shuffled as a whole") {
  const TempDir dir;
  std::vector<std::string> paths;
  // Windows of 4: 25, none and 10; ids tell where they lie.
  const std::vector<uint16_t> all = Counting(200, 1000);
  for (const auto& [first, end] :
       {std::pair(0, 101), std::pair(0, 4), std::pair(101, 142)}) {
    paths.push_back(dir.Write(
        absl::StrCat(first, "-", end, ".bin"),
        Bytes(std::vector<uint16_t>(all.begin() + first, all.begin() + end))));
  }
  auto shards = OpenTokenShards(kFs, paths, TokenFormat::kUint16);
  REQUIRE(shards.ok());
  const auto data = TokenDataset::FromShards(
      *std::move(shards), {.seq_len = 4, .vocab = 1000, .seed = 1});
  REQUIRE(data.ok());
  REQUIRE(data->windows() == 35);
  CHECK(data->tokens() == 142);
  const auto ids = data->Next(0, 35);
  REQUIRE(ids.ok());
  std::set<int32_t> firsts;
  bool mixed = false;
  for (size_t i = 0; i < 35; ++i) {
    const int32_t first = (*ids)[5 * i];
    firsts.insert(first);
    CHECK((*ids)[5 * i + 4] == first + 4);
    mixed |= i < 25 && first > 100;
  }
  CHECK(firsts.size() == 35);
  CHECK(firsts.count(101) == 1);
  CHECK(firsts.count(100) == 0);
  CHECK(mixed);
}

TEST_CASE("a missing shard is named") {
  const TempDir dir;
  const absl::Status status = Open(dir.File("none.bin"), 8).status();
  REQUIRE(status.code() == absl::StatusCode::kNotFound);
  REQUIRE_THAT(std::string(status.message()),
               Catch::Contains(dir.File("none.bin")));
}

TEST_CASE("C1.5 an id outside the vocabulary is refused with its position") {
  const TempDir dir;
  std::vector<uint16_t> ids = Counting(10'000, 400);
  ids[7'777] = 500;
  const std::string path = dir.Write("a.bin", Bytes(ids));
  REQUIRE(Open(path, 16, 501).ok());
  const absl::Status status = Open(path, 16, 500).status();
  REQUIRE(status.code() == absl::StatusCode::kInvalidArgument);
  REQUIRE_THAT(std::string(status.message()),
               Catch::Contains(path) && Catch::Contains("token id 500") &&
                   Catch::Contains("position 7777") &&
                   Catch::Contains("has 500"));
}

TEST_CASE("C1.5 an id of a model's padding is allowed, with a warning") {
  const TempDir dir;
  std::vector<uint16_t> ids = Counting(1000, 400);
  ids[77] = 50'256;
  const std::string path = dir.Write("a.bin", Bytes(ids));
  DatasetManifest manifest;
  manifest.vocab = 50'257;
  manifest.shards = {ShardOf("a.bin", 2000)};
  dir.Write(kManifestName, ManifestToJson(manifest));
  CHECK(LoggedBy([&] { REQUIRE(Open(path, 16, 50'304).ok()); }) == "");
  ids[77] = 50'300;
  dir.Write("a.bin", Bytes(ids));
  CHECK_THAT(LoggedBy([&] { REQUIRE(Open(path, 16, 50'304).ok()); }),
             Catch::Contains(path) && Catch::Contains("50300") &&
                 Catch::Contains("position 77") && Catch::Contains("50257") &&
                 Catch::Contains("50304"));
}

TEST_CASE("C1.5 an id far into a large shard is found as its window is read") {
  const TempDir dir;
  const std::string path = dir.Write("a.bin", "");
  std::filesystem::resize_file(path, 4 * kLookedAtBytes);
  const uint64_t windows = (2 * kLookedAtBytes - 1) / 1024;
  const uint64_t bad = (windows - 1) * 1024 + 77;
  {
    auto file = kFs->OpenForWrite(path);
    REQUIRE((*file)->WriteAt(2 * bad, Bytes(std::vector<uint16_t>{500})).ok());
  }
  const auto data = Open(path, 1024, 500);
  REQUIRE(data.ok());
  REQUIRE(data->windows() == windows);
  REQUIRE(data->InOrder(0, windows - 1).ok());
  const absl::Status status = data->InOrder(windows - 1, 1).status();
  REQUIRE(status.code() == absl::StatusCode::kInvalidArgument);
  REQUIRE_THAT(std::string(status.message()),
               Catch::Contains(path) && Catch::Contains("token id 500") &&
                   Catch::Contains(absl::StrCat("position ", bad)) &&
                   Catch::Contains("has 500"));
  REQUIRE(Open(path, 1024, 501)->InOrder(windows - 1, 1).ok());
}

TEST_CASE("C1.4 wide ids read as narrow ones are refused or named") {
  const TempDir dir;
  std::vector<uint32_t> wide(1000);
  for (size_t i = 0; i < wide.size(); ++i) {
    wide[i] = static_cast<uint32_t>(i * 70 % 70'000);
  }
  const std::string path = dir.Write("wide.bin", Bytes(wide));
  // Without a manifest: the scan refuses what the vocabulary does not have and
  // says which setting to look at.
  REQUIRE_THAT(std::string(Open(path, 16, 1000).status().message()),
               Catch::Contains("check dtype"));
  // It also refuses the file if the vocabulary has both halves of every id.
  CHECK_THAT(std::string(Open(path, 16, 70'000).status().message()),
             Catch::Contains(path) && Catch::Contains("check dtype") &&
                 Catch::Contains("data index --dtype uint16"));
  CHECK(Open(path, 16, 70'000, /*seed=*/1, TokenFormat::kUint32).ok());

  DatasetManifest manifest;
  manifest.vocab = 70'000;
  manifest.shards = {ShardOf("wide.bin", 4000)};
  dir.Write(kManifestName, ManifestToJson(manifest));
  // A manifest that states uint16 leaves only a warning.
  CHECK_THAT(LoggedBy([&] { REQUIRE(Open(path, 16, 70'000).ok()); }),
             Catch::Contains(path) && Catch::Contains("check dtype"));

  manifest.dtype = TokenFormat::kUint32;
  dir.Write(kManifestName, ManifestToJson(manifest));
  // With one: as it states, whatever is said of others.
  for (const TokenFormat format :
       {TokenFormat::kUint16, TokenFormat::kUint32}) {
    const auto listed = Open(path, 16, 70'000, /*seed=*/1, format);
    REQUIRE(listed.ok());
    CHECK(listed->tokens() == 1000);
  }
}

TEST_CASE("ordinary narrow ids do not look wide") {
  const TempDir dir;
  const auto file = TokenFile::Open(
      kFs, dir.Write("a", Bytes(Counting(1000, 500))), TokenFormat::kUint16);
  REQUIRE_FALSE(file->ScanIds()->looks_wider);
  // Four letters of a genome.
  const auto few = TokenFile::Open(
      kFs, dir.Write("b", Bytes(Counting(1000, 4))), TokenFormat::kUint16);
  REQUIRE_FALSE(few->ScanIds()->looks_wider);
}

TEST_CASE("C1.4 wide ids are noticed when few or when the file was cut") {
  const TempDir dir;
  std::vector<uint32_t> genome(1000);
  for (size_t i = 0; i < genome.size(); ++i) genome[i] = i % 4;
  std::vector<uint32_t> words(1000, 70'000);
  words[7] = 12;
  const std::string cut = Bytes(words).substr(0, 2002);
  for (const std::string& bytes : {Bytes(genome), cut}) {
    const auto file =
        TokenFile::Open(kFs, dir.Write("a", bytes), TokenFormat::kUint16);
    CHECK(file->ScanIds()->looks_wider);
  }
}

TEST_CASE("C1.6 a shard that does not have the manifest's size is refused") {
  const TempDir dir;
  const std::string path = dir.Write("a.bin", Bytes(Counting(1000, 500)));
  DatasetManifest manifest;
  manifest.vocab = 500;
  manifest.shards = {ShardOf("a.bin", 2400)};
  dir.Write(kManifestName, ManifestToJson(manifest));
  REQUIRE_THAT(std::string(Open(path, 16).status().message()),
               Catch::Contains("2400 bytes") && Catch::Contains("2000"));
}

// The windows' first ids, which name them in a counting file.
std::vector<int32_t> Firsts(const std::vector<int32_t>& ids, size_t width) {
  std::vector<int32_t> firsts;
  for (size_t i = 0; i < ids.size(); i += width) firsts.push_back(ids[i]);
  return firsts;
}

TEST_CASE("C1.8 every window once per epoch, another order in each") {
  const TempDir dir;
  // 97 windows of 8 + 1 ids.
  const auto data =
      Open(dir.Write("a.bin", Bytes(Counting(97 * 8 + 1, 1000))), 8);
  REQUIRE(data->windows() == 97);
  std::vector<std::vector<int32_t>> orders;
  for (uint64_t epoch = 0; epoch < 3; ++epoch) {
    const std::vector<int32_t> order = Firsts(*data->Next(97 * epoch, 97), 9);
    REQUIRE(std::set<int32_t>(order.begin(), order.end()).size() == 97);
    orders.push_back(order);
  }
  REQUIRE(orders[0] != orders[1]);
  REQUIRE(orders[1] != orders[2]);
  REQUIRE_FALSE(std::is_sorted(orders[0].begin(), orders[0].end()));
  const auto other = Open(dir.File("a.bin"), 8, 1000, /*seed=*/2);
  REQUIRE(Firsts(*other->Next(0, 97), 9) != orders[0]);
}

TEST_CASE("C1.8 a restart at any cursor continues the same stream") {
  const TempDir dir;
  const std::string path =
      dir.Write("a.bin", Bytes(Counting(97 * 8 + 1, 1000)));
  const auto whole = Open(path, 8);
  const std::vector<int32_t> stream = *whole->Next(0, 300);
  // In mid-epoch, at the epoch's end, in epoch 2; batches of 8 cross both.
  for (const uint64_t start : {uint64_t{40}, uint64_t{97}, uint64_t{150}}) {
    const auto resumed = Open(path, 8);
    uint64_t cursor = start;
    std::vector<int32_t> again;
    while (cursor + 8 <= 300) {
      const std::vector<int32_t> batch = *resumed->Next(cursor, 8);
      again.insert(again.end(), batch.begin(), batch.end());
      cursor += 8;
    }
    REQUIRE(std::equal(again.begin(), again.end(),
                       stream.begin() + static_cast<int64_t>(start * 9)));
  }
}

TEST_CASE("windows in order share one id and end at the file's end") {
  const TempDir dir;
  const auto data = Open(dir.Write("a.bin", Bytes(Counting(30, 1000))), 8);
  const std::vector<int32_t> ids = *data->InOrder(1, 2);
  REQUIRE(Firsts(ids, 9) == std::vector<int32_t>{8, 16});
  REQUIRE(ids[8] == 16);
  REQUIRE(data->InOrder(2, 2).status().code() == absl::StatusCode::kOutOfRange);
}

TEST_CASE("a permutation visits everything once, for any size") {
  for (const uint64_t size : {1, 2, 3, 4, 5, 63, 64, 65, 1000}) {
    for (uint64_t epoch = 0; epoch < 3; ++epoch) {
      const Permutation order(size, 42, epoch);
      std::vector<bool> seen(size, false);
      for (uint64_t i = 0; i < size; ++i) {
        const uint64_t at = order.At(i);
        REQUIRE(at < size);
        REQUIRE_FALSE(seen[at]);
        seen[at] = true;
      }
    }
  }
  REQUIRE(Permutation(uint64_t{1} << 40, 1, 0).At(5) < uint64_t{1} << 40);
}

TEST_CASE("a mixture gives each source its share and its windows in turn") {
  const MixedOrder order({7, 2, 1, 0.0001}, /*seed=*/1);
  const std::vector<uint64_t> shares = {699, 200, 100, 1};
  std::vector<std::set<uint64_t>> drawn(4);
  for (uint64_t position = 0; position < 5000; ++position) {
    const MixedOrder::Place place = order.At(position);
    REQUIRE(drawn[place.source].insert(place.index).second);
    if (position % 1000 != 999) continue;
    for (size_t i = 0; i < 4; ++i) {
      const uint64_t expected = shares[i] * (position + 1) / 1000;
      REQUIRE(drawn[i].size() == expected);
      REQUIRE(*drawn[i].rbegin() == expected - 1);
    }
  }
  // Spread: no 50 in a row without the first two sources.
  for (uint64_t first = 0; first < 2000; first += 50) {
    std::set<size_t> sources;
    for (uint64_t i = 0; i < 50; ++i)
      sources.insert(order.At(first + i).source);
    REQUIRE(sources.count(0) + sources.count(1) == 2);
  }
  const MixedOrder other({7, 2, 1, 0.0001}, /*seed=*/2);
  uint64_t same = 0;
  for (uint64_t i = 0; i < 1000; ++i) {
    same += order.At(i).source == other.At(i).source;
  }
  CHECK(same < 700);
}

TEST_CASE("the order of a run never changes") {
  // A change would shuffle the data of running runs.
  const Permutation order(1000, 1, 0);
  std::vector<uint64_t> first;
  for (uint64_t i = 0; i < 6; ++i) first.push_back(order.At(i));
  REQUIRE(first == std::vector<uint64_t>{712, 60, 940, 821, 292, 781});
  const MixedOrder mixed({0.5, 0.5}, 1);
  std::string sources;
  for (uint64_t i = 0; i < 12; ++i) {
    absl::StrAppend(&sources, mixed.At(i).source);
  }
  REQUIRE(sources == "101100011101");
}

TEST_CASE("a manifest survives writing and reading, bad ones are named") {
  const TempDir dir;
  DatasetManifest manifest;
  manifest.dtype = TokenFormat::kUint32;
  manifest.vocab = 70'000;
  manifest.tokenizer = "tokenizer.model";
  manifest.tokenizer_digest = "ab";
  manifest.eos_id = 2;
  manifest.shards = {{.file = "train-0.bin",
                      .split = "train",
                      .file_bytes = 12,
                      .digest = "cd",
                      .tokens = 3,
                      .documents = 1,
                      .text_bytes = 9,
                      .max_id = 69'999}};
  const std::string path = dir.Write(kManifestName, ManifestToJson(manifest));
  const auto read = ReadManifest(kFs, path);
  REQUIRE(read.ok());
  REQUIRE(ManifestToJson(*read) == ManifestToJson(manifest));
  for (const auto& [text, says] :
       std::vector<std::pair<const char*, const char*>>{
           {"{", "not valid JSON"},
           {"[]", "not an object"},
           {"{}", "missing key format"},
           {R"({"format": "1"})", "format: not a whole number"}}) {
    const TempDir own;
    const absl::Status status =
        ReadManifest(kFs, own.Write("dataset.json", text)).status();
    REQUIRE(status.code() == absl::StatusCode::kInvalidArgument);
    REQUIRE_THAT(std::string(status.message()),
                 Catch::Contains("dataset.json") && Catch::Contains(says));
  }
}

}  // namespace
}  // namespace diloco
