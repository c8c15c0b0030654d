// A worker's own data from several sources, each with its share.
#include <algorithm>
#include <map>

#include "common/data/dataset_manifest.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"
#include "worker/runtime/shard_source.h"

namespace diloco {
namespace {

// Windows of 4, all of one id.
std::string Write(const TempDir& dir, const char* name, uint16_t id,
                  size_t windows) {
  std::string bytes;
  for (size_t i = 0; i < 4 * windows + 1; ++i) {
    bytes.append(reinterpret_cast<const char*>(&id), sizeof(id));
  }
  return dir.Write(name, bytes);
}

std::unique_ptr<BatchSource> Opened(const Weights& mixture,
                                    const std::string& worker = "site-a",
                                    int64_t document_end = -1) {
  auto source = OpenMixedSource(FileSystem::Posix(), mixture,
                                TokenFormat::kUint16, worker);
  INFO(source.status().ToString());
  REQUIRE(source.ok());
  RunSettings settings;
  settings.seed = 1;
  settings.model.vocab = 100;
  settings.train.seq_len = 4;
  settings.document_end = document_end;
  REQUIRE((*source)->Prepare(settings, {}).ok());
  return *std::move(source);
}

TEST_CASE("a pattern of shards may not take in a validation shard") {
  const TempDir dir;
  Write(dir, "web_train_0.bin", 1, 10);
  Write(dir, "web_val_0.bin", 2, 10);
  const auto mixed = OpenShardSource(FileSystem::Posix(), dir.File("*.bin"),
                                     TokenFormat::kUint16, "site-a");
  CHECK_THAT(std::string(mixed.status().message()),
             Catch::Contains("web_val_0.bin: named like"));
  Opened({{dir.File("*_train_*.bin"), 1}});
}

TEST_CASE(
    "a worker draws from its sources by their shares, also after a start") {
  const TempDir dir;
  Write(dir, "web-0.bin", 1, 300);
  Write(dir, "web-1.bin", 2, 300);
  const Weights mixture = {{dir.File("web-*.bin"), 8},
                           {Write(dir, "code.bin", 3, 10), 2}};
  const auto source = Opened(mixture);
  CHECK_THAT(source->Describe(),
             Catch::Contains("web-*.bin + ") && Catch::Contains("3 files"));
  std::vector<int32_t> stream;
  for (uint64_t cursor = 0; cursor < 3000; cursor += 8) {
    const absl::StatusOr<Batch> batch = source->Read(cursor, 8);
    REQUIRE(batch.ok());
    REQUIRE(batch->ids.size() == 8 * 5);
    stream.insert(stream.end(), batch->ids.begin(), batch->ids.end());
  }
  std::map<int32_t, int> windows;
  for (size_t i = 0; i < 3000; ++i) ++windows[stream[5 * i]];
  CHECK(windows[3] == 600);
  // Four epochs of 300 each.
  CHECK(windows[1] == 1200);
  CHECK(windows[2] == 1200);
  const absl::StatusOr<Batch> again = Opened(mixture)->Read(1234, 700);
  REQUIRE(again.ok());
  CHECK(std::equal(again->ids.begin(), again->ids.end(),
                   stream.begin() + 5 * 1234));
}

TEST_CASE("a shard of another tokenizer than the run's is refused") {
  const TempDir dir;
  const Weights mixture = {{Write(dir, "train-0.bin", 1, 300), 1}};
  DatasetManifest manifest;
  manifest.tokenizer_digest = Sha256("other").ToHex();
  DatasetManifest::Shard& shard = manifest.shards.emplace_back();
  shard.file = "train-0.bin";
  shard.split = "train";
  shard.file_bytes = 2402;
  dir.Write(kManifestName, ManifestToJson(manifest));
  RunSettings settings;
  settings.model.vocab = 100;
  settings.train.seq_len = 4;
  const auto prepare = [&] {
    auto source = OpenMixedSource(FileSystem::Posix(), mixture,
                                  TokenFormat::kUint16, "site-a");
    REQUIRE(source.ok());
    return (*source)->Prepare(settings, {});
  };
  CHECK(prepare().ok());
  settings.tokenizers = {Sha256("run's")};
  const absl::Status refused = prepare();
  REQUIRE(refused.code() == absl::StatusCode::kInvalidArgument);
  CHECK_THAT(std::string(refused.message()),
             Catch::Contains(dir.File("train-0.bin")) &&
                 Catch::Contains("tokenizer_digest"));
  settings.tokenizers.push_back(Sha256("other"));
  CHECK(prepare().ok());
}

TEST_CASE("masked, a batch tells where Megatron's index ends documents") {
  const TempDir dir;
  Write(dir, "a.bin", 1, 2);  // 9 ids, in documents of 3 and 6.
  std::string index("MMIDIDX\0\0\1\0\0\0\0\0\0\0\10", 18);
  const auto add = [&](auto value) {
    index.append(reinterpret_cast<const char*>(&value), sizeof(value));
  };
  for (const int64_t count : {2, 3}) add(count);
  for (const int32_t length : {3, 6}) add(length);
  for (const int64_t value : {0, 6, 0, 1, 2}) add(value);
  dir.Write("a.idx", index);
  const Weights alone = {{dir.File("a.bin"), 1}};
  const Weights mixed = {{dir.File("a.bin"), 1},
                         {Write(dir, "b.bin", 2, 300), 1}};
  for (const Weights& mixture : {alone, mixed}) {
    const absl::StatusOr<Batch> batch =
        Opened(mixture, "site-a", /*document_end=*/50)->Read(0, 1000);
    REQUIRE(batch.ok());
    REQUIRE(batch->ends.size() == batch->ids.size());
    const auto ends = std::count(batch->ends.begin(), batch->ends.end(), 1);
    // In every second window of that file.
    CHECK(ends == std::count(batch->ids.begin(), batch->ids.end(), 1) / 10);
    CHECK(ends > 0);
    CHECK(Opened(mixture)->Read(0, 1000)->ends.empty());
  }
}

TEST_CASE("workers with the same file draw from it in orders of their own") {
  const TempDir dir;
  std::string bytes;
  for (uint16_t id = 0; id < 81; ++id) {
    bytes.append(reinterpret_cast<const char*>(&id), sizeof(id));
  }
  const Weights shard = {{dir.Write("all.bin", bytes), 1}};
  const auto epoch = [&](const std::string& worker) {
    const absl::StatusOr<Batch> batch = Opened(shard, worker)->Read(0, 20);
    REQUIRE(batch.ok());
    return batch->ids;
  };
  CHECK(epoch("site-a") == epoch("site-a"));
  CHECK(epoch("site-a") != epoch("site-b"));
  const auto sorted = [](std::vector<int32_t> ids) {
    std::sort(ids.begin(), ids.end());
    return ids;
  };
  CHECK(sorted(epoch("site-a")) == sorted(epoch("site-b")));
}

}  // namespace
}  // namespace diloco
