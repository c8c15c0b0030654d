// The transfer loops against a transport that answers from a script.
#include "common/base/fiber_world.h"
#include "common/transfer/blob_upload.h"
#include "common/transfer/store_transfer.h"
#include "common/transfer/text_download.h"
#include "diloco/v1/store.pb.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

// Answers the first call of an upload with one verdict.
class VerdictTransport : public Transport, public CallerIdentity {
 public:
  explicit VerdictTransport(v1::Verdict verdict) : verdict_(verdict) {}

  absl::Status Connect(absl::Duration, const Cancellation&) override {
    return absl::OkStatus();
  }
  absl::Status Call(Method method, const google::protobuf::Message&,
                    google::protobuf::Message* response, absl::Duration,
                    CallGroup*) override {
    if (silent_calls > 0) {
      return --silent_calls > 0 ? absl::DeadlineExceededError("no answer")
                                : absl::PermissionDeniedError("never renewed");
    }
    if (method == Method::kSendSlices) {
      static_cast<v1::SendSlicesResponse*>(response)->set_verdict(verdict_);
    } else {
      REQUIRE(method == Method::kBeginUpload);
      static_cast<v1::BeginUploadResponse*>(response)->set_verdict(verdict_);
    }
    return absl::OkStatus();
  }
  std::unique_ptr<ChunkStream> Write(size_t, CallGroup*) override { return {}; }
  std::unique_ptr<RangeStream> Read(size_t, v1::ReadRequest,
                                    CallGroup*) override {
    return {};
  }
  std::shared_ptr<UrlClient> StoreClient() override { return {}; }
  void Renew() override { silent_calls = 0; }

  std::string session() const override { return ""; }
  Fencing fencing() const override { return {}; }
  absl::Status Observe(const Fencing&, const v1::Fencing&) override {
    return absl::OkStatus();
  }

  // The number of calls that fail, unless the connection is replaced first.
  int silent_calls = 0;

 private:
  void Forget() override {}

  const v1::Verdict verdict_;
};

TEST_CASE("no upload takes an unknown verdict for an acceptance") {
  const auto upload = GENERATE(&UploadBlob, &UploadToStore);
  const TempDir dir;
  FileSystem* const fs = FileSystem::Posix();
  REQUIRE(WriteFileAtomic(fs, dir.File("update"), "abc").ok());
  const auto file = *fs->OpenForRead(dir.File("update"));
  v1::UpdateValue value;
  value.set_bytes(3);
  value.set_digest(BlockDigest("abc").ToBytes());
  const TransferCancel cancel = false;
  const auto answered = [&](int verdict) {
    VerdictTransport transport(static_cast<v1::Verdict>(verdict));
    return upload(&transport, {}, &transport, {}, value, *file, cancel);
  };
  CHECK(answered(v1::VERDICT_LATE).value().verdict == v1::VERDICT_LATE);
  for (const int unknown : {0, 77}) {
    const absl::Status status = answered(unknown).status();
    CHECK(absl::IsInvalidArgument(status));
    CHECK_THAT(std::string(status.message()), Catch::Contains("update this"));
  }
}

// Every seventh read of its text fails.
class CutTransport final : public VerdictTransport {
 public:
  CutTransport() : VerdictTransport(v1::VERDICT_ACCEPTED) {
    for (int i = 0; text.size() < 1'000'000; ++i) text += std::to_string(i);
  }
  absl::Status Call(Method, const google::protobuf::Message& request,
                    google::protobuf::Message* response, absl::Duration,
                    CallGroup*) override {
    const auto& read = static_cast<const v1::ReadTextRequest&>(request);
    if (++calls_ % 7 == 0) return absl::UnavailableError("cut");
    static_cast<v1::ReadTextResponse*>(response)->set_data(
        text.substr(read.offset(), read.bytes()));
    return absl::OkStatus();
  }

  std::string text;

 private:
  int calls_ = 0;
};

TEST_CASE("a read of text continues at the same byte after a cut") {
  FiberWorld world;
  TransferOptions options;
  options.clock = &world;
  options.threads = &world;
  TrafficCounter traffic;
  options.traffic = &traffic;
  CutTransport transport;
  v1::ReadTextRequest request;
  request.set_name(GENERATE("", "recipe.json"));
  request.set_offset(5);
  request.set_bytes(request.name().empty() ? transport.text.size() - 5
                                           : 1 << 30);
  const TransferCancel cancel = false;
  absl::StatusOr<std::string> text;
  world.Spawn(world.NewGroup(), [&] {
    text = DownloadText(&transport, options, request, cancel);
  });
  while (world.Step()) {
  }
  REQUIRE(text.status() == absl::OkStatus());
  CHECK((*text == transport.text.substr(5)));
  CHECK(traffic.received() >= text->size());
}

TEST_CASE("an upload replaces a connection that does not answer") {
  const TempDir dir;
  FileSystem* const fs = FileSystem::Posix();
  REQUIRE(WriteFileAtomic(fs, dir.File("update"), "abc").ok());
  const auto file = *fs->OpenForRead(dir.File("update"));
  const TransferCancel cancel = false;
  VerdictTransport transport(v1::VERDICT_ACCEPTED);
  transport.silent_calls = 3;
  CHECK(
      UploadBlob(&transport, {}, &transport, {}, {}, *file, cancel).status() ==
      absl::OkStatus());
}

TEST_CASE("a group cancels its calls, also those that come after its end") {
  CallGroup group;
  int gone = 0, open = 0, later = 0;
  {
    const CallGroup::Member member(&group, [&] { ++gone; });
  }
  const CallGroup::Member member(&group, [&] { ++open; });
  CHECK(open == 0);
  group.End();
  const CallGroup::Member late(&group, [&] { ++later; });
  CHECK(gone == 0);
  CHECK(open == 1);
  CHECK(later == 1);
}

}  // namespace
}  // namespace diloco
