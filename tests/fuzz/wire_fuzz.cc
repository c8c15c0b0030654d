// Fuzzes the decoders between protobuf messages and structs, on both sides of
// the wire. The first byte chooses the message.
#include "common/model/fragments.h"
#include "common/wire/protocol.h"
#include "common/wire/settings_bytes.h"
#include "coordinator/api/blob_codec.h"
#include "coordinator/api/control_codec.h"
#include "tests/fuzz/pieces.h"
#include "worker/transport/port_codec.h"

namespace diloco::fuzz {
namespace {

template <typename Message, void (*kDecode)(const Message&)>
void FuzzMessage(const std::string& bytes) {
  Message message;
  if (message.ParseFromString(bytes)) kDecode(message);
}

// Returns the message as its receiver parses it, which must succeed.
template <typename Message>
Message Received(const Message& sent) {
  Message message;
  DILOCO_CHECK(message.ParseFromString(sent.SerializeAsString()));
  return message;
}

void OnJoin(const v1::JoinRequest& request) {
  DecodeJoin(request, request.build()).IgnoreError();
}

// The coordinator passes every heartbeat that it accepts on to operators.
void OnProgress(const v1::ProgressReport& report) {
  const auto progress = DecodeProgress(report);
  if (!progress.ok()) return;
  v1::ProgressReport shown;
  EncodeProgress(*progress, &shown);
  const absl::Status again = DecodeProgress(Received(shown)).status();
  DILOCO_CHECK(again.ok()) << again;
}

void OnEvalReport(const v1::EvalReport& report) {
  const auto event = DecodeEvalReport(report);
  DILOCO_CHECK(!event.ok() || event->tokens > 0);
}

void OnBeginUpload(const v1::BeginUploadRequest& request) {
  const auto value = DecodeUpdateValue(request.value());
  DILOCO_CHECK(!value.ok() || std::isfinite(value->loss));
}

void OnJoinReply(const v1::JoinResponse& response) {
  // Another protocol number would end the decoding at once.
  v1::JoinResponse current = response;
  EncodeProtocol(current.mutable_protocol());
  const auto reply = DecodeJoinReply(current);
  if (!reply.ok()) return;
  ModelLayout(reply->settings.model, reply->settings.fragments).IgnoreError();
}

void OnView(const v1::RunView& message) {
  const auto view = DecodeView(message);
  if (!view.ok()) return;
  v1::RunView sent;
  EncodeView(*view, std::nullopt, &sent);
  const absl::Status again = DecodeView(Received(sent)).status();
  DILOCO_CHECK(again.ok()) << again;
}

void OnFiles(const v1::ResolveResponse& response) {
  DecodeFiles(response).IgnoreError();
}

void FuzzSettings(const std::string& bytes) {
  const auto settings = ParseRunSettings(bytes);
  if (!settings.ok()) return;
  // The tensor list of such a model travels beside the settings.
  if (settings->model.layers == 0) return;
  const std::string sent = SerializeRunSettings(*settings);
  const auto again = ParseRunSettings(sent);
  DILOCO_CHECK(again.ok()) << again.status();
  DILOCO_CHECK(SerializeRunSettings(*again) == sent);
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace diloco;
  using namespace diloco::fuzz;
  constexpr std::array kParsers = {
      FuzzMessage<v1::JoinRequest, OnJoin>,
      FuzzMessage<v1::ProgressReport, OnProgress>,
      FuzzMessage<v1::EvalReport, OnEvalReport>,
      FuzzMessage<v1::BeginUploadRequest, OnBeginUpload>,
      FuzzMessage<v1::JoinResponse, OnJoinReply>,
      FuzzMessage<v1::RunView, OnView>,
      FuzzMessage<v1::ResolveResponse, OnFiles>,
      FuzzSettings};
  const Pieces input(data, size);
  kParsers[input.Choice(kParsers.size())](input[0]);
  return 0;
}
