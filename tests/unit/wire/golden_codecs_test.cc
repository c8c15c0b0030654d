// Pins which field each codec gives to each member. An encoder must produce the
// golden bytes from a sample, and a decoder must get the sample back from them.
#include <google/protobuf/text_format.h>

#include <string>

#include "absl/strings/match.h"
#include "common/base/ids.h"
#include "common/base/version.h"
#include "common/wire/message_codec.h"
#include "common/wire/protocol.h"
#include "common/wire/settings_codec.h"
#include "coordinator/api/blob_codec.h"
#include "coordinator/api/control_codec.h"
#include "coordinator/service/admin_codec.h"
#include "coordinator/store/fact_codec.h"
#include "tests/unit/wire/golden_wire.h"
#include "worker/transport/port_codec.h"

namespace diloco {
namespace {

void CheckGolden(const std::string& name, const std::string& bytes) {
  INFO(name);
  const std::string line = ToHex(bytes) + "\n";
  CHECK(line == GoldenWire("codecs/" + name, line));
}

void CheckGolden(const std::string& name,
                 const google::protobuf::Message& message) {
  INFO(message.DebugString());
  CheckGolden(name, message.SerializeAsString());
}

template <typename Message>
Message FromText(const std::string& text) {
  Message message;
  REQUIRE(google::protobuf::TextFormat::ParseFromString(text, &message));
  return message;
}

template <typename T>
T ValueOf(const absl::StatusOr<T>& decoded) {
  REQUIRE(decoded.status() == absl::OkStatus());
  return *decoded;
}

Fencing FullFencing() { return {"lineage-lineage-", 3, "nonce-no"}; }

RunSettings FullSettings() {
  RunSettings settings;
  settings.run = "kjv";
  settings.seed = 1234567890123;
  settings.model.layers = 5;
  settings.model.hidden = 128;
  settings.model.heads = 4;
  settings.model.kv_heads = 2;
  settings.model.head_dim = 32;
  settings.model.ffn = 344;
  settings.model.vocab = 2048;
  settings.model.tied = true;
  settings.model.qk_norm = true;
  settings.model.rope_theta = 5e5;
  settings.model.rope_scaling = {RopeScaling::Kind::kLlama3, 8, 1.5, 3, 64};
  settings.model.rms_norm_eps = 1e-6;
  settings.model.max_positions = 512;
  settings.model.z_loss = 1e-4;
  settings.train = {.tokens = 1800000,
                    .batch_tokens = 1024,
                    .seq_len = 256,
                    .lr = 3e-3,
                    .beta1 = 0.8,
                    .beta2 = 0.99,
                    .eps = 1e-9,
                    .weight_decay = 0.01,
                    .clip = 0.5,
                    .coupled_head = true,
                    .schedule = ScheduleShape::kLinear,
                    .warmup_tokens = 50000,
                    .decay_share = 0.3,
                    .min_lr = 0.05,
                    .max_skipped_steps = 11,
                    .precision = Precision::kBf16,
                    .precision_is_default = true};
  settings.fragments = {FragmentPattern::kNames, 3, {"*embed*", "*mlp*", "*"}};
  settings.stagger = false;
  settings.flatten = true;
  settings.flatten_by_role = true;
  settings.overlap = 6;
  settings.merge = MergeMode::kSlip;
  settings.mix = 0.25;
  settings.codec_up = Codec::kInt8;
  settings.codec_down = Codec::kBf16;
  settings.zstd = true;
  settings.error_feedback = true;
  settings.stochastic_rounding = true;
  settings.late = LatePolicy::kDiscount;
  settings.join_ramp_steps = 7;
  settings.join_probe = true;
  settings.leased_data = true;
  settings.document_end = 9;
  settings.eval_format = TokenFormat::kUint32;
  settings.tokenizers = {Sha256("vocabulary"), Sha256("file")};
  settings.layout_digest = Sha256("layout");
  return settings;
}

TEST_CASE("run settings have their golden bytes") {
  v1::RunSettings full;
  EncodeRunSettings(FullSettings(), &full);
  CheckGolden("settings", full);
  CHECK(ValueOf(DecodeRunSettings(full)) == FullSettings());

  RunSettings settings;
  settings.train.batch_tokens = 1024;
  settings.train.seq_len = 256;
  settings.model = FullSettings().model;
  settings.model.rope_scaling = {};
  settings.model.qk_norm = false;
  settings.model.attention_bias = true;
  v1::RunSettings plain;
  EncodeRunSettings(settings, &plain);
  CheckGolden("settings_plain", plain);
  CHECK(ValueOf(DecodeRunSettings(plain)) == settings);

  settings.model.named_tensors = std::make_shared<std::vector<TensorDecl>>();
  settings.document_end = 0;
  v1::RunSettings named;
  EncodeRunSettings(settings, &named);
  CheckGolden("settings_named", named);
  settings.model = {};
  CHECK(ValueOf(DecodeRunSettings(named)) == settings);
}

TEST_CASE("a request to join has its golden bytes") {
  const JoinCall call = {.run = "kjv",
                         .worker = "a",
                         .attempt = "attempt-attempt-",
                         .previous_session = "previous-session",
                         .last_seen = FullFencing(),
                         .settings_digest = Sha256("settings"),
                         .fresh = true,
                         .take_over = true,
                         .data_tokens = 21,
                         .max_token = 22,
                         .data_files = {Sha256("one"), Sha256("two")},
                         .tensors = "tensors\xff"};
  v1::JoinRequest request;
  EncodeJoin(call, &request);
  CHECK(request.build() == BuildVersion());
  CHECK(request.protocol().min() == kProtocol);
  CHECK(request.protocol().max() == kProtocol);
  request.set_build("build");
  // The golden range is 2 to 5, with two strings in the reserved field.
  REQUIRE(request.mutable_protocol()->ParseFromString(
      FromHex("080210051a01781a0179").value()));
  CheckGolden("join_request", request);

  const JoinEvent event = ValueOf(DecodeJoin(request, "ipv4:10.0.0.7:9"));
  CHECK(event.worker == call.worker);
  CHECK(event.attempt == call.attempt);
  CHECK(event.previous_session == call.previous_session);
  CHECK(event.fresh);
  CHECK(event.take_over);
  CHECK(event.peer == "10.0.0.7:9");
  CHECK(event.files == call.data_files);
}

TEST_CASE("the reply to a join has its golden bytes") {
  auto response = FromText<v1::JoinResponse>(
      "session: 'session-session-' lease_ms: 30000 beat_ms: 4000 "
      "protocol { min: 2 max: 2 } build: 'build' settings_revision: 31 "
      "data_end: 32 data_numbers: [33, 0, 34]");
  EncodeFencing(FullFencing(), response.mutable_fencing());
  EncodeRunSettings(FullSettings(), response.mutable_settings());
  response.set_settings_digest(Sha256("settings").ToBytes());
  CheckGolden("join_response", response);

  CHECK(absl::EndsWith(DecodeJoinReply(response).status().message(),
                       "upgrade the coordinator"));
  v1::JoinResponse current = response;
  EncodeProtocol(current.mutable_protocol());
  const JoinReply reply = ValueOf(DecodeJoinReply(current));
  CHECK(reply.fencing == FullFencing());
  CHECK(reply.session == "session-session-");
  CHECK(reply.settings == FullSettings());
  CHECK(reply.settings_digest == Sha256("settings"));
  CHECK(reply.lease == absl::Seconds(30));
  CHECK(reply.beat_every == absl::Seconds(4));
  CHECK(reply.settings_revision == 31);
  CHECK(reply.data_end == 32);
  CHECK(reply.data_numbers == std::vector<uint32_t>{33, 0, 34});

  v1::JoinResponse again;
  EncodeJoined(reply, &again);
  CHECK(again.build() == BuildVersion());
  CHECK(again.protocol().max() == kProtocol);
  again.set_build("build");
  *again.mutable_protocol() = response.protocol();
  CheckGolden("join_response", again);
}

TEST_CASE("a view has its golden bytes") {
  RunView view;
  view.fencing = FullFencing();
  view.revision = 41;
  view.phase = RunPhase::kPaused;
  view.fragments = {{1, 42, Sha256("fragment"), 43}, {}};
  view.leases = {{44, 45, 46, true, 47, 0.5, 0.125, true, 48, 49, 2,
                  Sha256("base"), absl::Milliseconds(50)},
                 {.deadline_left = -absl::Seconds(1)}};
  view.evals = {{51, 52, 53, 54, {55, 56}}};
  view.probe = {57, 58, 59, 60, {61}};
  view.data = {62, {{63, {{64, 65, 66, 67}}}, {130, {{68, 69, 70, 71}}}}};
  view.drain = true;
  view.notice = "notice";
  view.folded_tokens = 72;
  view.settings_revision = 73;
  view.settings = FullSettings();
  const FileRef shard = {Sha256("shard"), 74};
  v1::RunView message;
  EncodeView(view, shard, &message);
  CheckGolden("view", message);

  const RunView decoded = ValueOf(DecodeView(message));
  CHECK(decoded.evals.at(0).shard_digest == shard.digest);
  CHECK(decoded.probe.value().shard_bytes == shard.bytes);
  v1::RunView again;
  EncodeView(decoded, shard, &again);
  CheckGolden("view", again);

  v1::RunView bare;
  EncodeView(view, std::nullopt, &bare);
  CheckGolden("view_without_shard", bare);
  CHECK_FALSE(ValueOf(DecodeView(bare)).probe.has_value());
}

v1::ProgressReport FullHeartbeat() {
  ProgressReport report;
  report.state = "training";
  report.round = 1;
  report.window_step = 2;
  report.unsent_steps = 3;
  report.unsent_tokens = 4;
  report.version = 5;
  report.digest = Sha256("copy");
  report.loss = 6.5;
  report.grad_norm = 7.5;
  report.lr = 8.5;
  report.step_seconds = 9.5;
  report.mfu = 10.5;
  report.device_memory_bytes = 11;
  report.device_memory_total_bytes = 12;
  report.ranks = 13;
  report.encode_seconds = 14.5;
  report.download_seconds = 15.5;
  report.apply_seconds = 16.5;
  report.inner_steps = 17;
  report.tokens = 18;
  report.skipped_steps = 19;
  report.train_seconds = 20.5;
  report.transfer_seconds = 21.5;
  report.wait_seconds = 22.5;
  report.data_wanted = 23;
  report.metrics = {{"accuracy", 24.5}, {"entropy", 25.5}};
  report.bytes_sent = 26;
  report.bytes_received = 27;
  report.probe = {28, 29, 30, 31.5, 32};
  report.others = {{34, 35, 36, 37, 38, Sha256("other"), 33}, {}};
  v1::ProgressReport message;
  EncodeReport(report, {.sent = 100, .received = 200}, &message);
  message.set_store_bytes_received(39);
  message.set_store_errors(40);
  message.set_store_trouble("trouble\n");
  return message;
}

TEST_CASE("a heartbeat has its golden bytes") {
  CheckGolden("heartbeat", FullHeartbeat());
  const auto decoded = ValueOf(DecodeProgress(FullHeartbeat()));
  CHECK(decoded.store_bytes_received == 39);
  CHECK(decoded.store_errors == 40);
  CHECK(decoded.store_trouble == "trouble\\x0a");
  REQUIRE(decoded.probe.has_value());
  CHECK(decoded.probe->version == 28);
  CHECK(decoded.probe->first_window == 29);
  CHECK(decoded.probe->windows == 30);
  CHECK(decoded.probe->loss_sum == 31.5);
  CHECK(decoded.probe->tokens == 32);
  CHECK_FALSE(decoded.others.at(1).digest.has_value());
  v1::ProgressReport shown;
  EncodeProgress(decoded, &shown);
  CheckGolden("heartbeat_in_status", shown);
}

std::vector<RemoteFile> FullChain() {
  return {{true, 1, 2, Sha256("image"), Sha256("first")},
          {false, 3, 4, Sha256("change"), Sha256("second")}};
}

TEST_CASE("a chain of files has its golden bytes") {
  v1::ResolveResponse response;
  EncodeResolve({FullFencing(), 5, FullChain()}, &response);
  CheckGolden("resolve_response", response);
  const std::vector<RemoteFile> files = ValueOf(DecodeFiles(response));
  REQUIRE(files.size() == 2);
  CHECK(files[0].image);
  CHECK_FALSE(files[1].image);
  CHECK(files[1].version == 3);
  CHECK(files[1].bytes == 4);
  CHECK(files[1].digest == Sha256("change"));
  CHECK(files[1].result_digest == Sha256("second"));
}

TEST_CASE("an evaluation's report is read from its golden bytes") {
  const auto report =
      FromText<v1::EvalReport>("version: 1 slice: 2 loss_sum: 3.5 tokens: 4");
  CheckGolden("eval_report", report);
  const EvalReportEvent event = ValueOf(DecodeEvalReport(report));
  CHECK(event.version == 1);
  CHECK(event.slice == 2);
  CHECK(event.loss_sum == 3.5);
  CHECK(event.tokens == 4);
}

TEST_CASE("the calls of an upload have their golden bytes") {
  const UpdateValue value = {1,
                             Sha256("base"),
                             2,
                             Sha256("update"),
                             Codec::kInt8,
                             3,
                             4,
                             5.5,
                             6.5,
                             7,
                             {{8, 9, 10}, {11, 12, 13}}};
  v1::BeginUploadRequest begin;
  EncodeOffer({value, 14, 15}, "kjv", begin.mutable_key(),
              begin.mutable_value());
  CheckGolden("begin_request", begin);
  CHECK(ValueOf(DecodeUpdateValue(begin.value())) == value);

  v1::BeginUploadResponse begun;
  EncodeBegin(begin, {UploadVerdict::Kind::kAccepted, false, 16, 17, "why"},
              &begun);
  CheckGolden("begin_response", begun);

  v1::FinishUploadRequest finish;
  *finish.mutable_key() = begin.key();
  finish.set_digest(begin.value().digest());
  v1::FinishUploadResponse finished;
  EncodeFinish(finish, {UploadVerdict::Kind::kAccepted, 18, "why"}, &finished);
  CheckGolden("finish_response", finished);
}

StatusReport FullStatus() {
  StatusReport report;
  report.fencing = FullFencing();
  report.run = "kjv";
  report.phase = RunPhase::kFinished;
  report.phase_reason = "done";
  report.folded_tokens = 1;
  report.train_tokens = 2;
  report.batch_tokens = 95;
  report.parameters = 4;
  report.fragments = {{},
                      {5,
                       6,
                       Sha256("fragment"),
                       absl::Milliseconds(7500),
                       absl::Milliseconds(8500),
                       9,
                       10,
                       true,
                       "because",
                       {"b", "c"}}};
  report.workers = {
      {"a", "active", "refusal", true, "peer", absl::Milliseconds(11500), 12,
       13, ValueOf(DecodeProgress(FullHeartbeat())), true, true},
      {}};
  report.eval = EvalResult{14, 15.5, 16, {}};
  report.bytes_per_token = 4;
  report.bulk_bytes_received = 17;
  report.bulk_bytes_sent = 18;
  report.uptime = absl::Milliseconds(19500);
  report.last_sequence = 20;
  report.not_ready = "recovering";
  report.settings_digest = Sha256("settings");
  report.settings_revision = 21;
  HealthFinding& finding = report.health.emplace_back();
  finding.kind = HealthFinding::kOddWorker;
  finding.worker = "a";
  finding.text = "odd\n";
  report.data = {{22, 23, 24, 25}, {26, 27, 28, 29}, 30, 31};
  return report;
}

TEST_CASE("the replies to an operator have their golden bytes") {
  v1::StatusResponse status;
  EncodeStatus(FullStatus(), &status);
  CHECK(status.build() == BuildVersion());
  status.set_build("build");
  CheckGolden("status_response", status);

  v1::EventsResponse events;
  EncodeEvents(
      {FullFencing(),
       {{1, absl::FromUnixMillis(2), RunFinished{"done"}, StatusReport{}},
        {3, std::nullopt, DrainRequested{"a"}, FullStatus()}},
       4},
      1 << 20, &events);
  for (v1::AdminEvent& event : *events.mutable_events())
    event.mutable_status()->set_build("build");
  CheckGolden("events_response", events);

  v1::SettingsResponse settings;
  EncodeSettings({FullFencing(), 1, {{"a", "2"}, {"b", "3"}}, {{"c", "4"}}},
                 &settings);
  CheckGolden("settings_response", settings);

  VersionSource source;
  source.facts = {1,
                  {2},
                  3,
                  {{"a", 4, 5}},
                  std::pair(6, Evaluation{7.5, 8}),
                  {{9, 10, 11.5, 12.5}, {13, 14, 15.5, std::nullopt}},
                  {{"key", "value"}}};
  source.files = {FullChain()};
  CheckGolden(
      "export_description",
      MakeExportDescription({"kjv",
                             "{}",
                             FullSettings().fragments,
                             Sha256("layout"),
                             4,
                             {{"tokenizer.json", {Sha256("tokenizer"), 16}}},
                             {}},
                            source));
}

// tests/golden/journal has every kind of record, but leaves these fields unset.
TEST_CASE("the remaining fields of the journal have their golden bytes") {
  RunCreated created;
  created.fragments = {{.digest = {},
                        .theta_image = {},
                        .momentum_image = {},
                        .tensors = {{1, false, true}}}};
  VersionPublished published;
  published.dropped = {{{1, 2}, {3, 4}}, {{5, 6}}};
  VersionPublished retained;
  retained.dropped.emplace();
  RoundClosed closed;
  closed.step = {"trimmed", "other", 1.5, 2.5, 3.5, {{"a", 4.5}}, 0.25};
  LineageStarted started;
  started.lineage = "\xff-is-not-text---";
  started.fragments.emplace_back().folded_tokens = 1;
  std::string bytes;
  for (const Fact& fact :
       std::vector<Fact>{created, published, retained, closed, started,
                         EvalOpened{1, {2, 3}, {}}}) {
    const EncodedFact record = EncodeFact(fact);
    CHECK(ValueOf(DecodeFact(record.type, record.payload)) == fact);
    absl::StrAppend(&bytes, record.type, record.payload);
  }
  CheckGolden("journal_records", bytes);
}

}  // namespace
}  // namespace diloco
