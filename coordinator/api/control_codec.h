// Converts the control plane's messages for the coordinator. The decoders check
// everything that a worker sent, and return INVALID_ARGUMENT if it is wrong.
#ifndef COORDINATOR_API_CONTROL_CODEC_H_
#define COORDINATOR_API_CONTROL_CODEC_H_

#include "absl/status/statusor.h"
#include "coordinator/core/machine.h"
#include "coordinator/runtime/coordinator.h"
#include "diloco/v1/control.pb.h"

namespace diloco {

// `peer` is gRPC's text, e.g. "ipv4:10.0.0.7:41234". The new session token is
// left to the coordinator.
absl::StatusOr<JoinEvent> DecodeJoin(const v1::JoinRequest& request,
                                     const std::string& peer);
// The caller says whether the run has a store, and adds its named tensors.
void EncodeJoined(const JoinReply& reply, v1::JoinResponse* out);

// Slices that name no file are of `eval_shard`, and are left out without one.
void EncodeView(const RunView& view, const std::optional<FileRef>& eval_shard,
                v1::RunView* out);

// Returns IP:PORT of a call's peer, which gRPC gives as a URI.
std::string PeerAddress(absl::string_view peer);

absl::StatusOr<ProgressReport> DecodeProgress(const v1::ProgressReport& report);
// Encodes a heartbeat for operators, without its session, fencing, probe and
// news of the store.
void EncodeProgress(const ProgressReport& progress, v1::ProgressReport* out);

void EncodeResolve(const ResolveOutcome& outcome, v1::ResolveResponse* out);

absl::StatusOr<EvalReportEvent> DecodeEvalReport(const v1::EvalReport& report);

}  // namespace diloco

#endif  // COORDINATOR_API_CONTROL_CODEC_H_
