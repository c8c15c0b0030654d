#include <string>
#include <thread>

#include "common/rpc/grpc_transport.h"
#include "common/transfer/blob_download.h"
#include "tests/component/service/service_fixture.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

constexpr size_t kMebi = 1 << 20;

// A file that the coordinator serves, and where it is fetched to.
struct Served {
  Served(FakeCoordinator* fake, const TempDir& dir, const std::string& content)
      : bytes(content),
        digest(BlockDigest(content)),
        target(dir.File("fetched")) {
    const std::string path = dir.File("served");
    DILOCO_CHECK(WriteFileAtomic(FileSystem::Posix(), path, bytes).ok());
    fake->AddFile(digest, path, bytes.size());
  }
  std::string Fetched() const { return *ReadFile(FileSystem::Posix(), target); }
  const std::string bytes;
  const Digest digest;
  const std::string target;
};

TEST_CASE("a file arrives whole, is counted, and leaves no .part behind") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, SampleBytes(5 * kMebi + 77));
  const CancelFlag cancel{false};
  const uint64_t before = fixture.port->traffic().received;
  REQUIRE(
      fixture.port
          ->Download(served.digest, served.bytes.size(), served.target, cancel)
          .ok());
  REQUIRE((served.Fetched() == served.bytes));
  REQUIRE_FALSE(FileSystem::Posix()->Exists(served.target + ".part"));
  const uint64_t received = fixture.port->traffic().received - before;
  REQUIRE(received > served.bytes.size());
  REQUIRE(received < served.bytes.size() + served.bytes.size() / 100);
  REQUIRE(fixture.fake.bulk_sent() == received);
}

TEST_CASE("with sync.lossless half of the bytes come down, and all arrive") {
  ServiceFixture fixture;
  fixture.fake.settings().zstd = true;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, HalfCompressible(8 * kMebi + 77));
  const CancelFlag cancel{false};
  const bool breaks = GENERATE(false, true);
  if (breaks) fixture.proxy->CutEvery(3 * kMebi);
  REQUIRE(
      fixture.port
          ->Download(served.digest, served.bytes.size(), served.target, cancel)
          .ok());
  REQUIRE((served.Fetched() == served.bytes));
  if (breaks) return;  // What was on its way comes again.
  REQUIRE(static_cast<double>(fixture.proxy->bytes_down()) <
          0.55 * static_cast<double>(served.bytes.size()));
}

TEST_CASE("an empty file is a file") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, "");
  const CancelFlag cancel{false};
  REQUIRE(fixture.port->Download(served.digest, 0, served.target, cancel).ok());
  REQUIRE(served.Fetched().empty());
}

TEST_CASE("a download goes on from what an earlier process left") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, SampleBytes(4 * kMebi));
  const CancelFlag cancel{false};
  REQUIRE(WriteFileAtomic(FileSystem::Posix(), served.target + ".part",
                          served.bytes.substr(0, 3 * kMebi + 5))
              .ok());
  REQUIRE(
      fixture.port
          ->Download(served.digest, served.bytes.size(), served.target, cancel)
          .ok());
  REQUIRE((served.Fetched() == served.bytes));
  REQUIRE(fixture.fake.bulk_sent() < kMebi + kMebi / 10);
}

TEST_CASE("what a crash left damaged is fetched again from the start") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, SampleBytes(2 * kMebi));
  const CancelFlag cancel{false};
  // A reused file is as long as the one that it held before.
  const size_t left = GENERATE(1, 2) * kMebi;
  REQUIRE(WriteFileAtomic(FileSystem::Posix(), served.target + ".part",
                          std::string(left, '\0'))
              .ok());
  REQUIRE(
      fixture.port
          ->Download(served.digest, served.bytes.size(), served.target, cancel)
          .ok());
  REQUIRE((served.Fetched() == served.bytes));
}

TEST_CASE(
    "C5.6 where one connection is held back by its window, several bring a "
    "file") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  fixture.proxy->SetRate(100 * kMebi);
  fixture.proxy->SetQueue(kMebi);
  fixture.proxy->SetDelay(absl::Milliseconds(50));
  fixture.proxy->SetWindow(9 * kMebi / 4);
  TempDir dir;
  const Served served(&fixture.fake, dir, SampleBytes(24 * kMebi + 77));
  const CancelFlag cancel{false};
  const int before = fixture.proxy->connections();
  LongFastLink link;
  const auto transport =
      MakeGrpcTransport(fixture.ProxyAddress(), ChannelKind::kBulk);
  absl::Status status;
  std::thread loader([&] {
    status = DownloadBlob(transport.get(), link.options, "", served.digest,
                          served.bytes.size(), served.target, cancel);
  });
  SECTION("in order") {}
  SECTION("and goes on where it was when all are cut") {
    REQUIRE(fixture.proxy->WaitForBytesDown(16 * kMebi, absl::Seconds(30)));
    fixture.proxy->CutAll();
  }
  loader.join();
  REQUIRE(status.ok());
  REQUIRE((served.Fetched() == served.bytes));
  REQUIRE(fixture.proxy->connections() - before >= 4);
}

TEST_CASE("a download over a line that breaks goes on where it was") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, SampleBytes(8 * kMebi));
  const CancelFlag cancel{false};
  fixture.proxy->SetRate(8 * kMebi);
  absl::Status status;
  std::thread loader([&] {
    status = fixture.port->Download(served.digest, served.bytes.size(),
                                    served.target, cancel);
  });
  const uint64_t start = fixture.proxy->bytes_down();
  for (int i = 1; i <= 3; ++i) {
    REQUIRE(fixture.proxy->WaitForBytesDown(start + 2 * i * kMebi,
                                            absl::Seconds(30)));
    fixture.proxy->CutAll();
  }
  loader.join();
  REQUIRE(status.ok());
  REQUIRE((served.Fetched() == served.bytes));
}

TEST_CASE("a download crosses a link that never carries a full chunk") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, SampleBytes(3 * kMebi / 2));
  const CancelFlag cancel{false};
  fixture.proxy->CutEvery(400'000);
  REQUIRE(
      fixture.port
          ->Download(served.digest, served.bytes.size(), served.target, cancel)
          .ok());
  REQUIRE((served.Fetched() == served.bytes));
}

TEST_CASE(
    "a file whose content is not its digest is DATA_LOSS after the "
    "second try") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, SampleBytes(kMebi));
  const Digest other = Sha256("other");
  fixture.fake.AddFile(other, dir.File("served"), served.bytes.size());
  const CancelFlag cancel{false};
  const absl::Status status =
      fixture.port->Download(other, served.bytes.size(), served.target, cancel);
  REQUIRE(status.code() == absl::StatusCode::kDataLoss);
  REQUIRE(fixture.fake.bulk_sent() > 2 * kMebi);
  REQUIRE_FALSE(FileSystem::Posix()->Exists(served.target));
}

TEST_CASE("a file of another size is DATA_LOSS that gives both sizes") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, SampleBytes(1000));
  const CancelFlag cancel{false};
  const absl::Status status =
      fixture.port->Download(served.digest, 1001, served.target, cancel);
  REQUIRE(status.code() == absl::StatusCode::kDataLoss);
  REQUIRE(Has(status.message(), "1000 bytes"));
  REQUIRE(Has(status.message(), "1001"));
}

TEST_CASE("a file that is gone is NOT_FOUND at once") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const CancelFlag cancel{false};
  REQUIRE(
      fixture.port->Download(Sha256("gone"), 10, dir.File("fetched"), cancel)
          .code() == absl::StatusCode::kNotFound);
}

TEST_CASE("a disk that cannot be written ends a download with the path") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const Served served(&fixture.fake, dir, SampleBytes(1000));
  const CancelFlag cancel{false};
  const absl::Status status = fixture.port->Download(
      served.digest, served.bytes.size(), dir.File("no/such/dir"), cancel);
  REQUIRE_FALSE(status.ok());
  REQUIRE(Has(status.message(), "no/such/dir"));
}

}  // namespace
}  // namespace diloco
