#include <string>

#include "absl/strings/match.h"
#include "common/rpc/status_codec.h"
#include "common/wire/message_codec.h"
#include "common/wire/protocol.h"
#include "common/wire/settings_codec.h"
#include "common/wire/traffic.h"
#include "tests/support/catch.h"
#include "worker/transport/port_codec.h"

namespace diloco {
namespace {

RunSettings Sample() {
  RunSettings settings;
  settings.run = "kjv";
  settings.seed = 1234567890123;
  settings.model.layers = 4;
  settings.model.hidden = 128;
  settings.model.heads = 4;
  settings.model.kv_heads = 2;
  settings.model.head_dim = 32;
  settings.model.ffn = 344;
  settings.model.vocab = 2048;
  settings.model.tied = true;
  settings.model.qk_norm = true;
  settings.model.rope_scaling = {RopeScaling::Kind::kLlama3, 8, 1, 4, 64};
  settings.model.rope_theta = 5e5;
  settings.model.rms_norm_eps = 1e-6;
  settings.model.max_positions = 128;
  settings.model.z_loss = 1e-4;
  settings.train.tokens = 1800000;
  settings.train.batch_tokens = 1024;
  settings.train.seq_len = 128;
  settings.train.lr = 3e-3;
  settings.train.beta1 = 0.8;
  settings.train.beta2 = 0.99;
  settings.train.eps = 1e-9;
  settings.train.weight_decay = 0.01;
  settings.train.coupled_head = true;
  settings.train.optimizer = FindInnerOptimizer("muon");
  settings.train.clip = 0.5;
  settings.train.schedule = ScheduleShape::kLinear;
  settings.train.warmup_tokens = 50000;
  settings.train.decay_share = 0.3;
  settings.train.min_lr = 0.05;
  settings.train.max_skipped_steps = 3;
  settings.fragments = {
      FragmentPattern::kNames, 3, {"*embed*|*norm*", "*mlp*", "*"}};
  settings.overlap = 5;
  settings.merge = MergeMode::kSlip;
  settings.mix = 0.25;
  settings.codec_up = Codec::kFp32;
  settings.codec_down = Codec::kFp16;
  settings.error_feedback = true;
  settings.stochastic_rounding = true;
  settings.late = LatePolicy::kReject;
  settings.join_ramp_steps = 7;
  settings.join_probe = true;
  settings.zstd = true;
  settings.document_end = 2;
  settings.tokenizers = {Sha256("vocabulary"), Sha256("file")};
  settings.layout_digest = Sha256("layout");
  return settings;
}

TEST_CASE("run settings survive the wire, every field") {
  v1::RunSettings wire;
  EncodeRunSettings(Sample(), &wire);
  const auto decoded = DecodeRunSettings(wire);
  REQUIRE(decoded.ok());
  REQUIRE(*decoded == Sample());
  // No model has both.
  RunSettings other = Sample();
  other.model.qk_norm = false;
  other.model.attention_bias = true;
  v1::RunSettings second;
  EncodeRunSettings(other, &second);
  const auto biased = DecodeRunSettings(second);
  REQUIRE(biased.ok());
  REQUIRE(*biased == other);
}

TEST_CASE(
    "C7.4 settings that this build does not know are refused by name, "
    "never read as a default") {
  v1::RunSettings wire;
  EncodeRunSettings(Sample(), &wire);
  std::string field;
  SECTION("schedule") {
    wire.mutable_train()->set_schedule("spiral");
    field = "train.schedule.shape: this build does not know \"spiral\"";
  }
  SECTION("optimiser") {
    wire.mutable_train()->set_optimizer("soap");
    field = "train.optimizer.name: this build does not know \"soap\"";
  }
  SECTION("rope scaling") {
    wire.mutable_model()->mutable_rope_scaling()->set_type("yarn");
    field = "model.rope_scaling.type: this build does not know \"yarn\"";
  }
  SECTION("codec") {
    wire.set_codec_up("topk1");
    field = "sync.up: this build does not know \"topk1\"";
  }
  SECTION("late") {
    wire.set_late("later");
    field = "sync.late: this build does not know \"later\"";
  }
  SECTION("precision") {
    wire.mutable_train()->set_precision("fp8");
    field = "train.precision: this build does not know \"fp8\"";
  }
  const auto decoded = DecodeRunSettings(wire);
  REQUIRE(decoded.status().code() == absl::StatusCode::kInvalidArgument);
  REQUIRE(decoded.status().message().find(field) != absl::string_view::npos);
}

TEST_CASE("settings that no coordinator sends are refused") {
  v1::RunSettings wire;
  EncodeRunSettings(Sample(), &wire);
  SECTION("model") { wire.mutable_model()->set_heads(0); }
  SECTION("batch") { wire.mutable_train()->set_batch_tokens(0); }
  SECTION("digest") { wire.set_layout_digest("short"); }
  REQUIRE(DecodeRunSettings(wire).status().code() ==
          absl::StatusCode::kInvalidArgument);
}

TEST_CASE("leased data that cannot be is refused") {
  v1::RunView view;
  EncodeFencing({.lineage = std::string(16, 'L'),
                 .epoch = 1,
                 .boot_nonce = std::string(8, 'N')},
                view.mutable_fencing());
  view.set_phase(v1::PHASE_RUNNING);
  EncodeRunSettings(Sample(), view.mutable_settings());
  const auto add = [&](uint64_t first, uint64_t count) {
    v1::DataGrant* grant = view.mutable_data()->add_grants();
    grant->set_first(first);
    v1::DataRange* range = grant->add_ranges();
    range->set_file(3);
    range->set_count(count);
    return grant;
  };
  view.mutable_data()->set_revoked(5);
  add(10, 20);
  add(30, 1);
  const absl::StatusOr<RunView> good = DecodeView(view);
  REQUIRE(good.ok());
  CHECK(good->data.revoked == 5);
  CHECK(good->data.grants ==
        std::vector<DataGrant>{{10, {{3, 0, 0, 20}}}, {30, {{3, 0, 0, 1}}}});
  SECTION("a gap") { add(32, 1); }
  SECTION("too many windows") { add(31, kMaxGrantWindows + 1); }
  SECTION("more than there can be") { add(31, ~uint64_t{0}); }
  SECTION("too many ranges") {
    v1::DataGrant* grant = add(31, 1);
    for (size_t i = 0; i < kMaxGrantRanges; ++i) {
      grant->add_ranges()->set_count(1);
    }
  }
  CHECK(DecodeView(view).status().code() == absl::StatusCode::kInvalidArgument);
}

TEST_CASE("C7.4 enum values of a newer coordinator are refused") {
  Fencing fencing{.lineage = std::string(16, 'L'),
                  .epoch = 1,
                  .boot_nonce = std::string(8, 'N')};
  v1::RunView view;
  EncodeFencing(fencing, view.mutable_fencing());
  view.set_phase(v1::PHASE_RUNNING);
  EncodeRunSettings(Sample(), view.mutable_settings());
  REQUIRE(DecodeView(view).ok());
  for (const int phase : {0, 99}) {
    view.set_phase(static_cast<v1::Phase>(phase));
    REQUIRE(DecodeView(view).status().code() ==
            absl::StatusCode::kInvalidArgument);
  }
  v1::ResolveResponse files;
  files.add_files()->set_kind(static_cast<v1::FileKind>(99));
  REQUIRE(DecodeFiles(files).status().code() ==
          absl::StatusCode::kInvalidArgument);
}

TEST_CASE("a status keeps its code and message, over the wire and back") {
  for (int code = 1; code <= 16; ++code) {
    const absl::Status status(static_cast<absl::StatusCode>(code), "why");
    REQUIRE(FromGrpcStatus(ToGrpcStatus(status)) == status);
  }
  REQUIRE(FromGrpcStatus(ToGrpcStatus(absl::OkStatus())).ok());
  REQUIRE(ToGrpcStatus(absl::InternalError(std::string(1 << 20, 'x')))
              .error_message()
              .size() == 4096);
  REQUIRE(FromGrpcStatus(grpc::Status(static_cast<grpc::StatusCode>(77), "new"))
              .code() == absl::StatusCode::kUnknown);
}

TEST_CASE("fencing is absent or complete") {
  v1::Fencing wire;
  REQUIRE(DecodeFencing(wire)->lineage.empty());
  wire.set_lineage(std::string(16, 'L'));
  wire.set_boot_nonce(std::string(8, 'N'));
  REQUIRE_FALSE(DecodeFencing(wire).ok());  // No epoch.
  wire.set_epoch(3);
  REQUIRE(DecodeFencing(wire)->epoch == 3);
  wire.set_boot_nonce("short");
  REQUIRE_FALSE(DecodeFencing(wire).ok());
}

TEST_CASE("the side with the lower protocol number is told to upgrade") {
  const auto check = [](uint32_t theirs) {
    return CheckProtocol(theirs, "worker a", "the coordinator");
  };
  CHECK(check(kProtocol).ok());
  CHECK(absl::IsFailedPrecondition(check(2)));
  CHECK(
      absl::StartsWith(check(2).message(), "worker a speaks protocol 2, but "));
  CHECK(absl::EndsWith(check(2).message(), "; upgrade worker a"));
  CHECK(absl::EndsWith(check(kProtocol + 1).message(),
                       "; upgrade the coordinator"));
}

TEST_CASE("a user agent names its protocol, or has protocol 2") {
  CHECK(ProtocolOfUserAgent(ProtocolUserAgent()) == kProtocol);
  CHECK(ProtocolOfUserAgent("diloco-protocol/31 grpc-c++/1.51.1") == 31);
  for (const char* agent : {"", "grpc-c++/1.51.1", "diloco-protocol/x"})
    CHECK(ProtocolOfUserAgent(agent) == 2);
}

TEST_CASE("wire bytes are message, prefix and frame headers") {
  REQUIRE(WireBytes(uint64_t{0}) == 5 + 9);
  REQUIRE(WireBytes(uint64_t{16384 - 5}) == 16384 + 9);
  REQUIRE(WireBytes(uint64_t{16384 - 4}) == 16385 + 18);
}

}  // namespace
}  // namespace diloco
