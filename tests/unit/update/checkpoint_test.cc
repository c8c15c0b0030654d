#include "worker/update/checkpoint.h"

#include <algorithm>
#include <cstdlib>
#include <numeric>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"
#include "tests/support/source_path.h"
#include "tests/support/temp_dir.h"
#include "worker/update/host_copy.h"

namespace diloco {
namespace {

CheckpointHeader SampleHeader(uint64_t version) {
  CheckpointHeader header;
  header.run = "genesis";
  header.lineage = std::string(16, '\x11');
  header.settings_digest = BlockDigest("settings");
  header.layout_digest = BlockDigest("layout");
  header.local.fragments.resize(2);
  HeldFragment& first = header.local.fragments[0];
  first.version = version;
  first.window = {.round = version + 1,
                  .base_version = version,
                  .steps_done = 3,
                  .tokens = 24,
                  .steps = 3,
                  .loss_sum = 7.5,
                  .losses = 3,
                  .lr_sum = 0.375,
                  .progress = 0.25,
                  .progress_step = 0.0625};
  HeldFragment& second = header.local.fragments[1];
  second.version = version + 1;
  second.window = first.window;
  second.state = SyncState::kAccepted;
  second.window.last = true;
  second.ahead = {.steps_done = 1, .tokens = 8, .steps = 1};
  second.stretches = {{64, version, version + 1}, {72, version + 1, 0}};
  header.spooled.resize(2);
  header.data_cursor = 10 * version;
  header.inner_steps = 5 * version + 3;
  header.optimizer_steps = 5 * version + 2;
  header.ramp_steps_left = 4;
  header.totals = {.tokens = 64 * version,
                   .skipped_steps = 1,
                   .train_seconds = 12.5,
                   .transfer_seconds = 0.25,
                   .wait_seconds = 0.5,
                   .bytes_sent = 1000,
                   .bytes_received = 3000};
  return header;
}

std::vector<NamedBuffer> SampleBuffers(uint64_t version) {
  const auto start = static_cast<float>(version);
  return {{"local", std::vector<float>{start, -0.0f, 1e-40f}},
          {"anchor", std::vector<float>{start + 1, 2, 3}}};
}

auto Loaded(const std::vector<NamedBuffer>& buffers) {
  std::vector<std::pair<std::string, std::vector<float>>> loaded;
  for (const auto& [name, values] : buffers) {
    loaded.emplace_back(name, *values.ToVector());
  }
  return loaded;
}

SpooledUpdate SampleSpool() {
  SpooledUpdate spooled;
  spooled.file = "update-1.part";
  spooled.round = 3;
  spooled.value.base_version = 2;
  spooled.value.base_digest = BlockDigest("theta");
  spooled.value.bytes = 99;
  spooled.value.digest = BlockDigest("update");
  spooled.value.codec = Codec::kFp16;
  spooled.value.tokens = 40;
  spooled.value.steps = 5;
  spooled.value.loss = 2.25;
  spooled.value.lr_sum = 0.0625;
  spooled.value.data_end = 12'800;
  spooled.value.stretches = {{12'760, 2, 3}};
  return spooled;
}

void RequireSameWindows(const LocalState& found, const LocalState& expected) {
  REQUIRE(found.fragments.size() == expected.fragments.size());
  for (size_t i = 0; i < expected.fragments.size(); ++i) {
    REQUIRE(found.fragments[i].version == expected.fragments[i].version);
    REQUIRE(found.fragments[i].state == expected.fragments[i].state);
    REQUIRE(found.fragments[i].window == expected.fragments[i].window);
    REQUIRE(found.fragments[i].ahead == expected.fragments[i].ahead);
    REQUIRE(found.fragments[i].stretches == expected.fragments[i].stretches);
  }
}

// The version that the newest checkpoint holds; 0: none. Its content is that
// of the version's sample.
uint64_t NewestVersion(FileSystem* fs) {
  absl::StatusOr<std::optional<Checkpoint>> loaded =
      CheckpointStore(fs, "scratch").LoadNewest();
  INFO(loaded.status().ToString());
  REQUIRE(loaded.ok());
  if (!loaded->has_value()) return 0;
  const Checkpoint& checkpoint = **loaded;
  const uint64_t version = *checkpoint.header.local.fragments.at(0).version;
  const CheckpointHeader expected = SampleHeader(version);
  RequireSameWindows(checkpoint.header.local, expected.local);
  REQUIRE(checkpoint.header.data_cursor == expected.data_cursor);
  REQUIRE(checkpoint.header.inner_steps == expected.inner_steps);
  REQUIRE(checkpoint.header.totals == expected.totals);
  REQUIRE(Loaded(checkpoint.buffers) == Loaded(SampleBuffers(version)));
  return version;
}

absl::Status WriteVersion(CheckpointStore& store, uint64_t version) {
  return store.Write(SampleHeader(version), SampleBuffers(version));
}

// A store with checkpoints of versions 1 and 2.
CheckpointStore TwoWritten(FaultFileSystem* fs) {
  REQUIRE(fs->CreateDirs("scratch").ok());
  CheckpointStore store(fs, "scratch");
  REQUIRE(WriteVersion(store, 1).ok());
  REQUIRE(WriteVersion(store, 2).ok());
  return store;
}

TEST_CASE("a place on the schedule is kept to the last bit") {
  FaultFileSystem fs;
  REQUIRE(fs.CreateDirs("scratch").ok());
  CheckpointStore store(&fs, "scratch");
  CheckpointHeader header = SampleHeader(2);
  header.local.progress = 1.0 / 3;
  REQUIRE(store.Write(header, SampleBuffers(2)).ok());
  const auto loaded = store.LoadNewest();
  REQUIRE(loaded.ok());
  REQUIRE((*loaded)->header.local.progress == 1.0 / 3);
}

TEST_CASE("C7.1 a crash at any step leaves the new checkpoint or the old") {
  for (const bool torn : {false, true}) {
    bool whole = false;
    for (int steps = 1; !whole; ++steps) {
      INFO("stopped at step " << steps);
      REQUIRE(steps < 100);
      FaultFileSystem fs;
      CheckpointStore store = TwoWritten(&fs);
      fs.StopAfter(steps);
      whole = WriteVersion(store, 3).ok();
      torn ? fs.CrashKeeping(7) : fs.Crash();
      const uint64_t version = NewestVersion(&fs);
      REQUIRE((version == 3 || (version == 2 && !whole)));
      // And the next one is written over what is left.
      CheckpointStore again(&fs, "scratch");
      REQUIRE(again.LoadNewest().ok());
      REQUIRE(WriteVersion(again, 4).ok());
      REQUIRE(NewestVersion(&fs) == 4);
    }
  }
}

TEST_CASE("a checkpoint from a copy has the values of its start") {
  FaultFileSystem fs;
  CheckpointStore store = TwoWritten(&fs);
  std::vector<float> state(3'000'001);
  std::iota(state.begin(), state.end(), 0.0f);
  const std::vector<float> before = state;
  const CheckpointStore::Commit commit = store.Prepare(
      SampleHeader(3), {{"anchor", Values::Zeros(5)}, {"local", Values(state)}},
      /*from_copy=*/true);
  CHECK_FALSE(fs.OpenForRead("scratch/checkpoint.tmp").ok());
  std::ranges::fill(state, -1.0f);
  REQUIRE(commit().ok());
  const Checkpoint loaded = store.LoadNewest().value().value();
  CHECK(loaded.buffers.at(0).second.ToVector().value() ==
        std::vector<float>(5));
  CHECK((loaded.buffers.at(1).second.ToVector().value() == before));
}

TEST_CASE("a copy leaves room for all processes of its control groups") {
  const TempDir root;
  const auto put = [&](const std::string& path, const std::string& text) {
    REQUIRE(FileSystem::Posix()->CreateDirs(DirName(root.File(path))).ok());
    root.Write(path, text);
  };
  put("proc/meminfo", "MemTotal: 900 kB\nMemAvailable: 700 kB\n");
  CHECK(RoomForCopyBytes(root.File("")) == uint64_t{600} * 1024);
  put("proc/self/status", "Name:\tworker\nVmHWM:\t 450 kB\nVmRSS:\t 100 kB\n");
  CHECK(RoomForCopyBytes(root.File("")) == uint64_t{300} * 1024);
  put("proc/self/status", "");
  put("proc/self/cgroup", "0::/job/task\n");
  put("sys/fs/cgroup/job/task/memory.max", "max\n");
  put("sys/fs/cgroup/job/memory.max", "13000\n");
  put("sys/fs/cgroup/job/memory.stat", "anon 5000\nfile 4000\nshmem 1000\n");
  CHECK(RoomForCopyBytes(root.File("")) == 6000);
  // The memory of the last copy is used again.
  put("proc/self/smaps_rollup", "LazyFree: 7 kB\n");
  CHECK(RoomForCopyBytes(root.File("")) == uint64_t{13000} / 7 * 6);
  put("proc/self/smaps_rollup", "");
  // A container's own group is mounted as the root.
  put("proc/self/cgroup", "4:memory:/docker/1\n3:cpu:/job\n");
  put("sys/fs/cgroup/memory/memory.limit_in_bytes", "6700\n");
  put("sys/fs/cgroup/memory/memory.stat", "rss 1\ntotal_rss 6000\n");
  CHECK(RoomForCopyBytes(root.File("")) == 600);
}

TEST_CASE("C7.1 a full disk is named and the old checkpoint stays") {
  FaultFileSystem fs;
  CheckpointStore store = TwoWritten(&fs);
  fs.set_space(fs.bytes_used() / 2 + 100);
  const absl::Status status = WriteVersion(store, 3);
  REQUIRE(absl::IsResourceExhausted(status));
  REQUIRE(status.message().find("scratch/checkpoint.tmp") != std::string::npos);
  REQUIRE(NewestVersion(&fs) == 2);
  fs.set_space(UINT64_MAX);
  REQUIRE(WriteVersion(store, 3).ok());
  REQUIRE(NewestVersion(&fs) == 3);
}

TEST_CASE("checkpoints continue on a disk with room for two") {
  FaultFileSystem fs;
  CheckpointStore store = TwoWritten(&fs);
  fs.set_space(fs.bytes_used() + 100);
  for (uint64_t version = 3; version < 6; ++version) {
    REQUIRE(WriteVersion(store, version).ok());
    REQUIRE(NewestVersion(&fs) == version);
  }
}

TEST_CASE("the last good checkpoint outlives a write, and not a damaged one") {
  FaultFileSystem fs;
  TwoWritten(&fs);
  fs.FlipBit("scratch/checkpoint-000002.ckpt", 100, 0);
  CheckpointStore store(&fs, "scratch");
  REQUIRE(store.LoadNewest().ok());
  fs.set_space(fs.bytes_used() / 2 + 100);
  REQUIRE_FALSE(WriteVersion(store, 3).ok());
  REQUIRE(NewestVersion(&fs) == 1);
}

TEST_CASE("C7.1 a failed sync is an error and the old checkpoint stays") {
  for (int sync : {1, 2}) {
    FaultFileSystem fs;
    CheckpointStore store = TwoWritten(&fs);
    fs.FailSync(sync);
    REQUIRE_FALSE(WriteVersion(store, 3).ok());
    fs.Crash();
    REQUIRE(NewestVersion(&fs) == 2);
  }
}

TEST_CASE("a checkpoint with a flipped bit is passed over") {
  FaultFileSystem fs;
  TwoWritten(&fs);
  const std::string newest = "scratch/checkpoint-000002.ckpt";
  const absl::StatusOr<std::string> bytes = ReadFile(&fs, newest);
  REQUIRE(bytes.ok());
  // Every byte, except those of the format number.
  for (uint64_t at = 0; at < bytes->size(); ++at) {
    if (at >= 8 && at < 12) continue;
    fs.FlipBit(newest, at, static_cast<int>(at % 8));
    REQUIRE(NewestVersion(&fs) == 1);
    fs.FlipBit(newest, at, static_cast<int>(at % 8));
  }
  REQUIRE(NewestVersion(&fs) == 2);
  fs.FlipBit(newest, 40, 0);
  fs.FlipBit("scratch/checkpoint-000001.ckpt", 40, 0);
  REQUIRE(NewestVersion(&fs) == 0);
}

TEST_CASE("C7.4 a checkpoint of a newer format is refused, not passed over") {
  FaultFileSystem fs;
  TwoWritten(&fs);
  fs.FlipBit("scratch/checkpoint-000002.ckpt", 8, 2);  // 2 becomes 6.
  const absl::Status status =
      CheckpointStore(&fs, "scratch").LoadNewest().status();
  REQUIRE(absl::IsFailedPrecondition(status));
  for (const char* word :
       {"scratch/checkpoint-000002.ckpt", "format 6", "reads 2 to 4"}) {
    REQUIRE(status.message().find(word) != std::string::npos);
  }
}

TEST_CASE("a stored checkpoint of format 2 is read") {
  FaultFileSystem fs;
  REQUIRE(fs.CreateDirs("scratch").ok());
  const CheckpointHeader header = SampleHeader(2);
  const absl::StatusOr<std::string> golden =
      ReadFile(FileSystem::Posix(), testing::GoldenPath("checkpoint-2.ckpt"));
  INFO(golden.status().ToString());
  REQUIRE(golden.ok());
  REQUIRE(WriteFileAtomic(&fs, "scratch/checkpoint-000001.ckpt", *golden).ok());

  const absl::StatusOr<std::optional<Checkpoint>> loaded =
      CheckpointStore(&fs, "scratch").LoadNewest();
  REQUIRE(loaded.ok());
  RequireSameWindows((*loaded)->header.local, header.local);
  REQUIRE_FALSE((*loaded)->header.spooled.at(0).has_value());
  const SpooledUpdate& spooled = (*loaded)->header.spooled.at(1).value();
  REQUIRE(spooled.value.digest == SampleSpool().value.digest);
  REQUIRE(spooled.value.base_digest == SampleSpool().value.base_digest);
  REQUIRE(spooled.value.steps == 5);
  REQUIRE(spooled.value.loss == 2.25);
  REQUIRE(spooled.value.lr_sum == 0.0625);
  REQUIRE(spooled.value.data_end == 12'800);
  REQUIRE(spooled.value.stretches == SampleSpool().value.stretches);
  REQUIRE(Loaded((*loaded)->buffers) == Loaded(SampleBuffers(2)));
}

TEST_CASE("a header with impossible numbers or nesting is passed over") {
  FaultFileSystem fs;
  REQUIRE(fs.CreateDirs("scratch").ok());
  CheckpointStore store(&fs, "scratch");
  REQUIRE(store.Write(SampleHeader(1), {}).ok());
  const std::string path = "scratch/checkpoint-000001.ckpt";
  const std::string good = *ReadFile(&fs, path);
  const auto loads_with = [&](const std::string& from, const std::string& to) {
    const std::string header =
        absl::StrReplaceAll(good.substr(16, good.size() - 48), {{from, to}});
    std::string file = good.substr(0, 12);
    for (int i = 0; i < 4; ++i)
      file += static_cast<char>(header.size() >> (8 * i));
    file += header;
    REQUIRE(
        WriteFileAtomic(&fs, path, file + BlockDigest(file).ToBytes()).ok());
    return store.LoadNewest().value().has_value();
  };
  CHECK(loads_with("\"inner_steps\":8", "\"inner_steps\":9"));
  CHECK_FALSE(loads_with("\"inner_steps\":8", "\"inner_steps\":1e300"));
  CHECK_FALSE(loads_with("\"steps\":3", "\"steps\":-3"));
  const std::string deep =
      std::string(1 << 20, '[') + std::string(1 << 20, ']');
  CHECK_FALSE(loads_with("\"run\":", "\"shares\":" + deep + ",\"run\":"));
}

// Every rank has verified its own share, and the others' are in "remote".
class VerifiedHolders : public ShareHolders {
 public:
  explicit VerifiedHolders(FileSystem* fs) : fs_(fs) {}
  std::vector<std::string> buffers() const override { return {"local"}; }
  bool HasRoomForCopies() override { return false; }
  Pending Write(uint64_t /*sequence*/, const std::vector<uint64_t>& /*kept*/,
                bool /*from_copy*/) override {
    return nullptr;
  }
  absl::StatusOr<std::unique_ptr<ReadableFile>> Open(uint64_t sequence,
                                                     int rank) override {
    return fs_->OpenForRead(SharePath("remote", sequence, rank));
  }
  bool VerifyOwn(uint64_t /*sequence*/, const ShareIndex& /*index*/) override {
    return true;
  }

 private:
  FileSystem* fs_;
};

TEST_CASE("a stale file does not stand in for a share that its rank verified") {
  FaultFileSystem fs;
  const auto write = [&](const char* dir, int rank, float value) {
    const std::vector<Values> values = {std::vector<float>{value}};
    return *WriteShare(&fs, SharePath(dir, 1, rank), values);
  };
  const ShareIndex index = {{"local"},
                            {{{{0, 1}}, write("scratch", 0, 1), {}},
                             {{{1, 1}}, write("remote", 1, 2), {}}}};
  write("scratch", 1, -2);
  VerifiedHolders holders(&fs);
  const auto joined = JoinShares(&fs, "scratch", 1, index, &holders);
  REQUIRE(joined.ok());
  CHECK(*joined->front().second.ToVector() == std::vector<float>{1, 2});
}

TEST_CASE("shares of a rank 0 on another node stay until the disk is full") {
  FaultFileSystem fs;
  const std::string foreign = SharePath("scratch", 2, 1);
  const std::string unfinished = SharePath("scratch", 9, 0);
  REQUIRE(WriteShare(&fs, foreign, {}).ok());
  REQUIRE(WriteShare(&fs, unfinished, {}).ok());
  CheckpointStore store(&fs, "scratch");
  REQUIRE_FALSE(store.LoadNewest().value().has_value());
  for (const uint64_t version : {1, 2, 3})
    REQUIRE(WriteVersion(store, version).ok());
  CHECK(fs.Exists("scratch/checkpoint-000005.ckpt"));
  CHECK(fs.Exists(foreign));
  CHECK_FALSE(fs.Exists(unfinished));
  fs.set_full("scratch");
  REQUIRE_FALSE(WriteVersion(store, 4).ok());
  fs.set_full("");
  REQUIRE(WriteVersion(store, 4).ok());
  CHECK_FALSE(fs.Exists(foreign));
}

TEST_CASE("a share must hold the values that its index lists") {
  FaultFileSystem fs;
  const std::vector<Values> values = {std::vector<float>{1, 2, 3, 4}};
  const Digest digest = *WriteShare(&fs, SharePath("scratch", 1, 0), values);
  const auto join = [&](const ShareRanges& ranges, const SharePart& part) {
    return JoinShares(&fs, "scratch", 1,
                      {{"local"}, {{ranges, digest, {part}}}}, nullptr)
        .status();
  };
  CHECK(join({{0, 2}}, {"anchor", 8, 4, 2}).ok());
  CHECK(absl::IsDataLoss(join({{0, 3}}, {"anchor", 8, 4, 2})));
  CHECK(absl::IsDataLoss(join({{0, -2}}, {"anchor", 8, 4, 2})));
  CHECK(absl::IsDataLoss(join({{INT64_MAX, 2}}, {"anchor", 8, 4, 2})));
  CHECK(absl::IsDataLoss(join({{0, 2}}, {"anchor", -8, 4, 2})));
}

TEST_CASE("an update record outdates only the checkpoints before it") {
  FaultFileSystem fs;
  REQUIRE(fs.CreateDirs("scratch").ok());
  CheckpointStore store(&fs, "scratch");
  const auto record = [&fs](const std::string& lineage) {
    CheckpointStore restarted(&fs, "scratch");
    const std::optional<Checkpoint> newest = restarted.LoadNewest().value();
    return restarted
        .LoadRecordAfter(newest ? newest->header.sequence : 0, lineage)
        .value();
  };
  const CheckpointHeader sent = SampleHeader(2);
  REQUIRE(store.Prepare(SampleHeader(1), SampleBuffers(1))().ok());
  REQUIRE(store.PrepareRecord(0, sent)().ok());
  CHECK(record(sent.lineage).value_or(CheckpointHeader()).inner_steps ==
        sent.inner_steps);
  CHECK_FALSE(record("another lineage").has_value());
  REQUIRE(store.Prepare(SampleHeader(3), SampleBuffers(3))().ok());
  CHECK_FALSE(record(sent.lineage).has_value());
}

}  // namespace
}  // namespace diloco
