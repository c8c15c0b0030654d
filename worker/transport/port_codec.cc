#include "worker/transport/port_codec.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/base/version.h"
#include "common/model/named_tensors.h"
#include "common/wire/control_fields.h"
#include "common/wire/message_codec.h"
#include "common/wire/protocol.h"
#include "common/wire/settings_codec.h"

namespace diloco {
namespace {

absl::Status CheckGrants(const std::vector<DataGrant>& grants) {
  const DataGrant* before = nullptr;
  for (const DataGrant& grant : grants) {
    if (grant.ranges.size() > kMaxGrantRanges) {
      return absl::InvalidArgumentError(absl::StrCat(
          "data leased from sequence ", grant.first, " on has ",
          grant.ranges.size(), " ranges; the limit is ", kMaxGrantRanges));
    }
    uint64_t windows = 0;
    for (const DataRange& range : grant.ranges)
      windows = std::max(windows, range.count);
    if (windows > kMaxGrantWindows || WindowsOf(grant) > kMaxGrantWindows ||
        (before != nullptr && EndOf(*before) != grant.first)) {
      return absl::InvalidArgumentError(absl::StrCat(
          "data leased from sequence ", grant.first,
          " on: expected to follow what is leased before it, and at most ",
          kMaxGrantWindows, " sequences"));
    }
    before = &grant;
  }
  return absl::OkStatus();
}

}  // namespace

void EncodeJoin(const JoinCall& call, v1::JoinRequest* out) {
  ToWire(call, out);
  EncodeProtocol(out->mutable_protocol());
  out->set_build(BuildVersion());
}

absl::StatusOr<JoinReply> DecodeJoinReply(const v1::JoinResponse& in) {
  RETURN_IF_ERROR(
      CheckProtocol(in.protocol().max(), "the coordinator", "this worker"));
  if (in.session().size() != kSessionBytes || in.lease_ms() == 0 ||
      in.beat_ms() == 0) {
    return absl::InvalidArgumentError(
        absl::StrCat("the reply to Join has a session of ", in.session().size(),
                     " bytes, a lease of ", in.lease_ms(),
                     " ms and heartbeats of ", in.beat_ms(), " ms"));
  }
  JoinReply reply;
  RETURN_IF_ERROR(FromWire(in, &reply));
  if (in.settings().named_tensors()) {
    ASSIGN_OR_RETURN(const ModelConfig list, ParseTensorList(in.tensors()));
    reply.settings.model.named_tensors = list.named_tensors;
  }
  return reply;
}

absl::StatusOr<RunView> DecodeView(const v1::RunView& in) {
  RunView view;
  RETURN_IF_ERROR(FromWire(in, &view));
  RETURN_IF_ERROR(CheckGrants(view.data.grants));
  return view;
}

void EncodeReport(const ProgressReport& report,
                  const CoordinatorPort::Traffic& traffic,
                  v1::ProgressReport* out) {
  ToWire(report, out);
  out->set_bytes_sent(report.bytes_sent + traffic.sent);
  out->set_bytes_received(report.bytes_received + traffic.received);
}

absl::StatusOr<std::vector<RemoteFile>> DecodeFiles(
    const v1::ResolveResponse& response) {
  std::vector<RemoteFile> files;
  RETURN_IF_ERROR(FromWire(response.files(), &files));
  return files;
}

void EncodeOffer(const UpdateOffer& offer, const std::string& run,
                 v1::UpdateKey* key, v1::UpdateValue* value) {
  key->set_run(run);
  key->set_fragment(offer.fragment);
  key->set_round(offer.round);
  ToWire<UpdateValue>(offer, value);
}

}  // namespace diloco
