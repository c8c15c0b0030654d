// A pool in which one connection falls silent.
#include "absl/time/clock.h"
#include "common/rpc/grpc_transport.h"
#include "common/transfer/blob_upload.h"
#include "tests/component/service/service_fixture.h"
#include "tests/support/catch.h"
#include "tests/support/sample_update.h"
#include "tests/support/temp_dir.h"
#include "worker/transport/port_codec.h"

namespace diloco {
namespace {

// One later Write gets no answer. Its chunks arrive if `delivers` is set.
class OneSilentWrite final : public Transport {
 public:
  OneSilentWrite(const std::string& address, bool delivers)
      : real_(MakeGrpcTransport(address, ChannelKind::kBulk)),
        delivers_(delivers) {}

  std::unique_ptr<ChunkStream> Write(size_t lane, CallGroup* group) override {
    return std::make_unique<Stream>(this, real_->Write(lane, group), group);
  }
  absl::Status Connect(absl::Duration wait,
                       const Cancellation& cancel) override {
    return real_->Connect(wait, cancel);
  }
  absl::Status Call(Method method, const google::protobuf::Message& request,
                    google::protobuf::Message* response,
                    absl::Duration deadline, CallGroup* group) override {
    return real_->Call(method, request, response, deadline, group);
  }
  std::unique_ptr<RangeStream> Read(size_t, v1::ReadRequest,
                                    CallGroup*) override {
    return {};
  }
  std::shared_ptr<UrlClient> StoreClient() override { return {}; }
  void Renew() override {}

  std::atomic<bool> struck = false;

 private:
  class Stream final : public ChunkStream {
   public:
    Stream(OneSilentWrite* owner, std::unique_ptr<ChunkStream> real,
           CallGroup* group)
        : owner_(owner), real_(std::move(real)), group_(group) {}

    bool Send(const v1::WriteChunk& chunk) override {
      silent_ |= chunk.offset() > 0 && !owner_->struck.exchange(true);
      return (silent_ && !owner_->delivers_) || real_->Send(chunk);
    }
    absl::Status Finish(v1::WriteResponse* response) override {
      if (!silent_) return real_->Finish(response);
      while (!group_->ended()) absl::SleepFor(absl::Milliseconds(5));
      return absl::CancelledError();
    }

   private:
    OneSilentWrite* const owner_;
    const std::unique_ptr<ChunkStream> real_;
    CallGroup* const group_;
    bool silent_ = false;
  };

  void Forget() override {}

  const std::unique_ptr<Transport> real_;
  const bool delivers_;
};

TEST_CASE("an overdue range is sent again, and stored once") {
  ServiceFixture fixture;
  REQUIRE(fixture.Join().ok());
  TempDir dir;
  const std::string bytes = SampleBytes(2 << 20);
  const SampleUpdate update(dir, bytes);
  v1::UpdateKey key;
  v1::UpdateValue value;
  EncodeOffer(update.offer, fixture.fake.options().run, &key, &value);
  LongFastLink link;
  OneSilentWrite transport(fixture.ProxyAddress(), GENERATE(false, true));
  const CancelFlag cancel{false};
  REQUIRE(UploadBlob(&transport, link.options,
                     &dynamic_cast<CallerIdentity&>(*fixture.port), key, value,
                     *update.file, cancel)
              .ok());
  CHECK(transport.struck);
  CHECK(fixture.fake.begins() == 1);
  CHECK((fixture.fake.uploaded() == bytes));
}

}  // namespace
}  // namespace diloco
